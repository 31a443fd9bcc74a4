// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/internal/pgctl/initdb"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// dataMajor is the major version of the data; 0: there are none.
func (p *Postgres) dataMajor() int { return kit.DataMajor(p.opt.DataDir) }

// major is the version of the server that runs on the data, or will. It may change while we run: an upgrade replaces them.
func (p *Postgres) major() int { return cmp.Or(p.dataMajor(), p.image) }

// Majors are the major versions of the Postgres in the image and of the data.
func (p *Postgres) Majors() (image, data int) { return p.image, p.dataMajor() }

// programsFor returns the programs for data of a major version: the image's own, or those that an older image has left on the
// volume (PROTOCOL 20.2).
func (p *Postgres) programsFor(major int) (kit.Programs, error) {
	if major == p.image || major == 0 {
		return kit.Programs{Bin: p.opt.BinDir}, nil
	}
	p.mu.Lock()
	found, ok := p.kits[major]
	p.mu.Unlock()
	if ok {
		return found, nil
	}
	if major > p.image {
		return found, fmt.Errorf("the data are of Postgres %d, this image has %d, which cannot read them: start the image of %d again", major, p.image, major)
	}
	found, err := kit.Find(p.opt.StateDir, major)
	if err == nil {
		_, err = p.version(found) // another C library, or another processor
	}
	if err != nil {
		return found, fmt.Errorf("the data are of Postgres %d, this image has %d, and cannot run %d: start the image of %d for some minutes, which leaves its programs on the volume (%w)",
			major, p.image, major, major, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.kits[major] = found
	return found, nil
}

// program finds one of Postgres' programs, and those that belong to it. Only some have to be of the data's version.
func (p *Postgres) program(name string) (path string, of kit.Programs, err error) {
	of = kit.Programs{Bin: p.opt.BinDir}
	if kit.Has(name) {
		of, err = p.programsFor(p.dataMajor())
	}
	return filepath.Join(of.Bin, name), of, err
}

// save replaces a file of ours completely and durably. Only one file is written at a time: an override may be undone
// while a start writes the same file.
func (p *Postgres) save(path string, data []byte) error {
	p.files.Lock()
	defer p.files.Unlock()
	return durable.WriteFile(path, data)
}

// replace replaces a file of ours completely, but not durably.
func (p *Postgres) replace(path string, data []byte) error { return durable.Replace(path, data) }

// writeChanged writes a file only if its content changes, and reports whether it did.
func writeChanged(path string, data []byte, write func(string, []byte) error) (bool, error) {
	if old, err := os.ReadFile(path); err == nil && string(old) == string(data) {
		return false, nil
	}
	return true, write(path, data)
}

// named is an environment in which our OS user has a name.
func (p *Postgres) named() []string {
	if p.opt.OSUser != "" {
		return p.env
	}
	return append(slices.Clone(p.env), initdb.Named(filepath.Join(p.opt.RunDir, "passwd"), p.replace)...)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// fileStamp changes when a file is replaced or written.
type fileStamp struct {
	modified time.Time
	size     int64
}

func stamp(path string) fileStamp {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{}
	}
	return fileStamp{info.ModTime(), info.Size()}
}

// fileArgs are the locations of our files. They are the only settings of ours on the command line, because they never
// change.
func (p *Postgres) fileArgs() []string {
	return []string{
		"-D", p.opt.DataDir, "-c", "config_file=" + p.confFile("postgresql.conf"),
		"-c", "hba_file=" + p.confFile("pg_hba.conf"), "-c", "ident_file=" + p.confFile("pg_ident.conf"),
	}
}

// locations are those of our files which the user's configuration, made for one server, puts elsewhere. Of data_directory the last value
// in a file wins, even against -D.
func (p *Postgres) locations(user map[string]string) []guc.Setting {
	return slices.DeleteFunc([]guc.Setting{
		{Name: "data_directory", Value: p.opt.DataDir}, {Name: "hba_file", Value: p.confFile("pg_hba.conf")}, {Name: "ident_file", Value: p.confFile("pg_ident.conf")},
	}, func(s guc.Setting) bool { return user[s.Name] == "" })
}

// socketFiles are the sockets that Postgres will create, and their lock files.
func (p *Postgres) socketFiles() []string {
	dirs := conf.DefaultSocketDir
	user := p.userSettings()
	for _, c := range conf.Corrections(user, p.opt.RunDir) {
		user[c.Name] = c.Value
	}
	if d := user["unix_socket_directories"]; d != "" {
		dirs = d
	}
	var files []string
	for dir := range strings.SplitSeq(dirs, ",") {
		name := filepath.Join(strings.Trim(dir, "\t \""), ".s.PGSQL."+strconv.Itoa(p.port(user)))
		files = append(files, name, name+".lock")
	}
	return files
}

// port is where Postgres will listen.
func (p *Postgres) port(user map[string]string) int {
	if n, err := strconv.Atoi(user["port"]); err == nil {
		return n
	}
	if n, err := strconv.Atoi(proc.Variable(p.opt.Env, "PGPORT")); err == nil {
		return n
	}
	return 5432
}

// Altered is what ALTER SYSTEM has set on this node, for cluster.Status. A value may be a secret, so 16 bits stand for it.
func (p *Postgres) Altered() []string {
	all := []string{}
	text, _ := os.ReadFile(p.dataFile("postgresql.auto.conf")) // no file, no settings
	settings, _ := conf.Parse(string(text))
	for _, s := range settings[:min(alteredMax, len(settings))] {
		all = append(all, fmt.Sprintf("%.63s=%x", s.Name, crc32.ChecksumIEEE([]byte(s.Value))>>16))
	}
	return all
}

const alteredMax = 64

// Barred says which of the user's settings keeps the other nodes from this Postgres; empty: none does.
func (p *Postgres) Barred() string {
	var peers []netip.Addr
	if p.opt.Linked != nil {
		peers = p.opt.Linked()
	}
	p.mu.Lock()
	started := p.started
	p.mu.Unlock()
	return conf.Barred(p.userSettings(), started, p.opt.ReplTLS, peers)
}
