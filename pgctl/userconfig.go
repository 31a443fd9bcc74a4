// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// userFile is the path of one of the user's configuration files.
func (p *Postgres) userFile(name string) string { return p.userFileFrom(name, p.userSettings) }

// userFileFrom is userFile for a caller that has read the settings already.
func (p *Postgres) userFileFrom(name string, user func() map[string]string) string {
	switch name {
	case "postgresql.conf":
		if p.args.ConfigFile != "" {
			return p.args.ConfigFile
		}
	case "pg_hba.conf":
		if p.args.HBAFile != "" {
			return p.args.HBAFile
		}
		if f := user()["hba_file"]; f != "" {
			return f
		}
	case "pg_ident.conf":
		if p.args.IdentFile != "" {
			return p.args.IdentFile
		}
		if f := user()["ident_file"]; f != "" {
			return f
		}
	}
	return p.dataFile(name)
}

// userSettings are the settings from the user's files, ALTER SYSTEM and the command line. An unreadable file is
// skipped: Postgres reports it when it starts.
func (p *Postgres) userSettings() map[string]string { return p.settingsIn(p.opt.DataDir) }

// settingsIn is userSettings for another data directory.
func (p *Postgres) settingsIn(dir string) map[string]string {
	file := cmp.Or(p.args.ConfigFile, filepath.Join(dir, "postgresql.conf"))
	if dir == p.opt.DataDir {
		file = cmp.Or(p.lastGood().substitute(), file)
	}
	out, err := p.userFiles.Load(file)
	if err != nil {
		out = map[string]string{}
	}
	if auto, err := p.userFiles.Load(filepath.Join(dir, "postgresql.auto.conf")); err == nil {
		for k, v := range auto {
			out[k] = v
		}
	}
	for _, s := range p.args.Settings {
		out[s.Name] = s.Value
	}
	return out
}

// userConf is the user's postgresql.conf, or "" if there is none. One that the user named outside the data directory is
// returned even if it is missing, so that Postgres refuses to start and reports why.
func (p *Postgres) userConf() string {
	if f := p.userFile("postgresql.conf"); exists(f) || filepath.Dir(f) != filepath.Clean(p.opt.DataDir) {
		return f
	}
	return ""
}

// overrideUnworkable replaces in user the settings with which a cluster cannot work, logs each, and returns them for
// the command line.
func (p *Postgres) overrideUnworkable(user map[string]string) (out []guc.Setting) {
	for _, c := range conf.Corrections(user, p.opt.RunDir) {
		p.opt.Log.Warn("a setting of Postgres is overridden", "name", c.Name, "given", user[c.Name], "used", c.Value, "reason", c.Why)
		user[c.Name], out = c.Value, append(out, c.Setting)
	}
	return out
}

// locationOverrides pins the file locations that a configuration written for a single server points elsewhere. For
// data_directory, the last value in a file wins even against -D.
func (p *Postgres) locationOverrides(user map[string]string) []guc.Setting {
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
		name := filepath.Join(strings.Trim(dir, "\t \""), ".s.PGSQL."+strconv.Itoa(p.configuredPort(user)))
		files = append(files, name, name+".lock")
	}
	return files
}

// configuredPort is where Postgres will listen.
func (p *Postgres) configuredPort(user map[string]string) int {
	if n, err := strconv.Atoi(user["port"]); err == nil {
		return n
	}
	if n, err := strconv.Atoi(proc.Getenv(p.opt.Env, "PGPORT")); err == nil {
		return n
	}
	return 5432
}

// AlterSystemDigest lists what ALTER SYSTEM has set on this node, for cluster.Status. A value may be a secret, so it is
// reduced to a 16-bit hash.
func (p *Postgres) AlterSystemDigest() []string {
	all := []string{}
	text, _ := os.ReadFile(p.dataFile("postgresql.auto.conf")) // no file, no settings
	settings, _ := conf.Parse(string(text))
	for _, s := range settings[:min(alteredMax, len(settings))] {
		all = append(all, fmt.Sprintf("%.63s=%x", s.Name, crc32.ChecksumIEEE([]byte(s.Value))>>16))
	}
	return all
}

const alteredMax = 64

// stripAutoConf removes managed settings from postgresql.auto.conf. Postgres must be down.
func (p *Postgres) stripAutoConf() ([]guc.Setting, error) {
	path := p.dataFile("postgresql.auto.conf")
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // adopted data may have none
	}
	if err != nil {
		return nil, fmt.Errorf("read postgresql.auto.conf: %w", err)
	}
	out, removed := conf.StripManaged(string(text))
	if len(removed) == 0 {
		return nil, nil
	}
	return removed, p.writer.save(path, []byte(out))
}

// UndoOverrides resets managed settings that were changed by ALTER SYSTEM, and returns them.
func (p *Postgres) UndoOverrides(ctx context.Context) ([]guc.Setting, error) {
	path := p.dataFile("postgresql.auto.conf")
	seen := stampOf(path)
	if seen == p.managed.snapshot().autoConfSeen {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("undo overrides: %w", err)
	}
	_, found := conf.StripManaged(string(text))
	if len(found) == 0 {
		p.managed.setAutoConfSeen(seen)
		if p.managed.undoing.Swap(false) {
			return nil, p.signalReload()
		}
		return nil, nil
	}
	// Postgres itself removes them: it holds the lock that keeps a simultaneous ALTER SYSTEM from losing this change.
	for _, s := range found {
		if _, err := p.execFresh(ctx, "undo", "ALTER SYSTEM RESET "+s.Name); err != nil {
			p.managed.undoing.Store(true)
			return found, fmt.Errorf("undo override of %s: %w", s.Name, err)
		}
	}
	return found, p.signalReload()
}
