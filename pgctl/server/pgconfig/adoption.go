// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// To adopt data is to found a cluster on the data directory of a single server, which usually moves to another path
// for that. A setting or an include that names a file by its old path would then find another file or none, and the
// cluster might admit clients that the server kept out. So the steps are:
//
//  1. Check refuses data whose pg_hba.conf, pg_ident.conf or certificate revocation list would be lost.
//  2. Record notes, in a file in the data directory, which paths have meant a file in that directory, which values of
//     ALTER SYSTEM the cluster is about to remove, and whether the server lacked the network or TLS (access.go).
//  3. GiveBack uses that record at a departure, when the data leaves the cluster to be a single server's again.
//
// Managed settings are those that pgquorum sets itself, because failover depends on them. A location is the value of
// hba_file or ident_file, and flat rules are a file's with all its includes in their places.

// Adoption is the configuration of a single server whose data is about to become the node's (PROTOCOL 9.3.h).
type Adoption struct {
	m    *Manager
	dir  string            // where the data is now
	user map[string]string // the server's settings
}

// AdoptionOf reads the configuration of the stopped data in dir.
func (m *Manager) AdoptionOf(dir string) Adoption { return Adoption{m, dir, m.SettingsIn(dir)} }

// Check returns an error, with the way out, if the cluster might admit other clients than that server did. It changes
// nothing.
func (a Adoption) Check() error {
	if a.wasMember() {
		return nil // its last good rules stand in for a missing file, and the status says so
	}
	for _, file := range ruleFiles {
		if err := a.checkRules(file); err != nil {
			return err
		}
	}
	if name := hacleanup.LostRevocations(a.dir, a.user); name != "" {
		return fmt.Errorf("its %s is %q, which is not here, so revoked certificates would be accepted: mount that on every node, or remove the setting", name, a.user[name])
	}
	_, err := a.access()
	return err
}

// wasMember reports whether the data comes from a node of a cluster, as a base backup may.
func (a Adoption) wasMember() bool {
	return fsinfo.HasEntry(filepath.Join(a.dir, confsync.GoodHBAFile))
}

func (a Adoption) location(file cluster.ConfigFile) string {
	return ruleLocation(file, a.m.Args, func() map[string]string { return a.user })
}

func (a Adoption) checkRules(file cluster.ConfigFile) error {
	setting, location := locationOf[file], a.location(file)
	// With -D naming a separate directory for the configuration, the rules are there by default. The cluster would take
	// those in the data directory.
	if location == "" && a.m.Args.DataDir != "" && filepath.Clean(a.m.Args.DataDir) != a.dir {
		beside := filepath.Join(a.m.Args.DataDir, string(file)) // where Postgres looks
		text, _ := os.ReadFile(beside)                          // no file, no rules
		if len(cluster.ConfigRules(string(text))) > 0 {
			return fmt.Errorf("its rules are in %s, which no setting names: start every node with -c %s=%[1]s", beside, setting)
		}
	}
	path := a.rulePath(file)
	text, err := os.ReadFile(path)
	if err != nil && location != "" {
		return fmt.Errorf("its %s is %q, which cannot be read here, and other rules might admit other clients: mount that file on every node, "+
			"or remove the setting from postgresql.conf and postgresql.auto.conf to use the data directory's %s", setting, location, file)
	}
	if a.dir == a.m.DataDir {
		return nil
	}
	return a.checkMove(setting, path, string(text))
}

// checkMove returns an error if the rules in text would be others once the data directory has moved.
func (a Adoption) checkMove(setting, path, text string) error {
	if mounted := a.m.Args.ConfigFile; mounted != "" {
		now, _ := conf.Load(conf.Disk{}, mounted) // an unreadable file has no settings
		later, _ := conf.Load(afterMove{a.dir, a.m.DataDir}, mounted)
		if now[setting] != later[setting] {
			return fmt.Errorf("%s includes a file in the data directory, which moves, and its %s would be lost: keep that file elsewhere", mounted, setting)
		}
	}
	movedPath := path
	if name, inside := nameIn(a.dir, path); inside {
		movedPath = a.m.dataFile(name)
	}
	before := (&confsync.Files{Source: conf.Disk{}}).FlatRules(path, text)
	after := (&confsync.Files{Source: afterMove{a.dir, a.m.DataDir}}).FlatRules(movedPath, text)
	if before != after {
		return fmt.Errorf("%s names a file by a path that would be wrong once the data directory has moved: "+
			"use a relative path if both files are in that directory; otherwise keep the named file outside it, and use its full path", path)
	}
	return nil
}

// rulePath is where the server's pg_hba.conf or pg_ident.conf is now.
func (a Adoption) rulePath(file cluster.ConfigFile) string {
	location := a.location(file)
	if location == "" {
		return filepath.Join(a.dir, string(file))
	}
	if name, inData := a.nameInData(location); inData {
		return filepath.Join(a.dir, name)
	}
	return location
}

// officialDataDir is PGDATA of the official images up to version 17.
const officialDataDir = "/var/lib/postgresql/data"

// nameInData returns the name in the data directory that a location stands for, if any. The server may have seen the
// volume at another path. The end of a path proves nothing: every data directory has a pg_hba.conf, in use or not.
func (a Adoption) nameInData(location string) (name string, inData bool) {
	if name, known := adopted.Load(a.dir).RuleFile(location); known {
		return name, true
	}
	if name, inside := nameIn(a.dir, location); inside || fsinfo.HasEntry(location) {
		return name, inside
	}
	// The file is not at that path in this container. Try the paths at which the server may have had its data.
	formerDirs := []string{a.user["data_directory"], officialDataDir}
	arguments, _ := os.ReadFile(filepath.Join(a.dir, "postmaster.opts")) // a base backup has none
	if found := regexp.MustCompile(`"-D" "([^"]+)"`).FindSubmatch(arguments); found != nil {
		formerDirs = append(formerDirs, string(found[1]))
	}
	for _, dir := range formerDirs {
		if name, inside := nameIn(dir, location); inside && fsinfo.HasEntry(filepath.Join(a.dir, name)) {
			return name, true
		}
	}
	return "", false
}

// afterMove is the file system as it will be once a directory has moved.
type afterMove struct{ from, to string }

// present returns where the file is now that will be at path.
func (s afterMove) present(path string) (string, error) {
	if name, inside := nameIn(s.to, path); inside {
		return filepath.Join(s.from, name), nil
	}
	if _, gone := nameIn(s.from, path); gone {
		return "", fs.ErrNotExist
	}
	return path, nil
}

// ReadFile reads a file.
func (s afterMove) ReadFile(path string) ([]byte, error) {
	path, err := s.present(path)
	if err != nil {
		return nil, err
	}
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory.
func (s afterMove) List(dir string) ([]string, error) {
	dir, err := s.present(dir)
	if err != nil {
		return nil, err
	}
	return conf.Disk{}.List(dir)
}

// givenBack are the managed settings that mean the same to a single server before and after a cluster. The others name
// servers that are gone, or would keep it from starting with the slots that it has by then.
var givenBack = []string{"fsync", "full_page_writes", "hot_standby", "restart_after_crash", "synchronous_commit", "wal_log_hints"}

// Record stores in the data what the cluster and a departure need of this configuration, and logs what will not apply
// as before. It precedes the move, after which nothing tells where the data was.
func (a Adoption) Record() error {
	auto, _ := os.ReadFile(filepath.Join(a.dir, string(cluster.FileAuto))) // no file, no settings
	_, overridden := conf.StripManaged(string(auto))
	lacks, err := a.access()
	if a.wasMember() { // its settings say nothing of the single server
		lacks, err = adopted.Load(a.dir).Lacks, nil
	}
	if err != nil {
		return err
	}
	err = adopted.Update(a.dir, func(r *adopted.Record) {
		r.Lacks = lacks
		for _, file := range ruleFiles {
			location := a.location(file)
			if name, inData := a.nameInData(location); inData && location != "" {
				r.RuleFiles[location] = name
			}
		}
		for _, s := range overridden {
			if slices.Contains(givenBack, s.Name) {
				r.Settings[s.Name] = s.Value
			}
		}
	})
	if err != nil {
		return err
	}
	for _, s := range overridden { // without the value: primary_conninfo may hold a password
		a.m.Log.Warn("a setting of the adopted data is removed from postgresql.auto.conf", "name", s.Name, "back_after_leave", slices.Contains(givenBack, s.Name))
	}
	return nil
}

// GiveBack makes the settings of stopped data those of a single server that has it in home. The notes say what the user
// has to know or do. It can be repeated.
func (m *Manager) GiveBack(home string) (notes []string, err error) {
	if err := m.recordRuleFiles(); err != nil {
		return nil, err
	}
	record, user, files := adopted.Load(m.DataDir), m.UserSettings(), m.configFiles()
	auto, _ := conf.Load(files, files.Paths[cluster.FileAuto]) // no file, no settings
	edits := cluster.ConfigEdits{}
	for _, name := range slices.Sorted(maps.Keys(record.Settings)) {
		edits[cluster.FileAuto.Key(name)] = new(confsync.ToText(record.Settings[name]))
		notes = append(notes, "postgresql.auto.conf has "+name+" = "+conf.Quote(record.Settings[name])+" again, as before the cluster")
	}
	for _, file := range ruleFiles {
		// A single server does not read the record, so the setting has to name the path that the file will really have.
		setting, location := locationOf[file], ruleLocation(file, m.Args, func() map[string]string { return user })
		name, inData := record.RuleFile(location)
		path := filepath.Join(home, name)
		if was, inside := nameIn(home, location); !inData || (inside && was == name) {
			continue
		}
		_, inAuto := auto[setting]
		switch {
		case location != user[setting]: // it comes from the command line, which only the user can change
			notes = append(notes, "start the server with -c "+setting+"="+path)
		case inAuto || !files.Shared(files.Paths[cluster.FileConf]): // this overrides a mounted file
			edits[cluster.FileAuto.Key(setting)] = new(confsync.ToText(path))
		default:
			edits[cluster.FileConf.Key(setting)] = new(confsync.ToText(path))
		}
	}
	// The cluster's certificate ends with it, and a single server with ssl = on does not start without one.
	cert, _ := m.OwnCertificateFiles()
	if guc.On(user["ssl"]) && cert == "" {
		edits[cluster.FileAuto.Key("ssl")] = nil
		if files.Shared(files.Paths[cluster.FileConf]) {
			edits[cluster.FileConf.Key("ssl")] = nil
		}
		notes = append(notes, "the server has no certificate, so ssl is taken out of its files: remove it from its command or a mounted file yourself")
	}
	if err := files.Apply(edits, false); err != nil {
		return nil, err
	}
	return notes, m.writeUserFiles(files)
}
