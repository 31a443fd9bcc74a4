// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Much of what pgquorum does depends on the user's settings, also while Postgres is down. This file finds the user's
// files, and reads them with the precedence that Postgres gives them.
//
// It also defends the managed settings, those that failover depends on. Postgres reads postgresql.auto.conf last, so
// ALTER SYSTEM would override them. Such values are removed from the file before a start, and reset while Postgres
// runs (PROTOCOL 12.1).

// UserFile is the path of one of the user's configuration files.
func (m *Manager) UserFile(name string) string { return m.userFileFrom(name, m.UserSettings) }

// userFileFrom is UserFile for a caller that has read the settings already.
func (m *Manager) userFileFrom(name string, user func() map[string]string) string {
	switch file := cluster.ConfigFile(name); {
	case file == cluster.FileConf && m.Args.ConfigFile != "":
		return m.Args.ConfigFile
	case slices.Contains(ruleFiles, file):
		return m.rulePath(file, user)
	}
	return m.dataFile(name)
}

// UserSettings are the settings from the user's files, ALTER SYSTEM and the command line. An unreadable file is
// skipped: Postgres reports it when it starts.
func (m *Manager) UserSettings() map[string]string { return m.SettingsIn(m.DataDir) }

// UserSettingsAtStart is UserSettings as of the last start.
func (m *Manager) UserSettingsAtStart() map[string]string { return m.managed.snapshot().userAtStart }

// SettingsIn is UserSettings for another data directory.
func (m *Manager) SettingsIn(dir string) map[string]string {
	file := cmp.Or(m.Args.ConfigFile, filepath.Join(dir, "postgresql.conf"))
	if dir == m.DataDir {
		// After a failure with the user's file, Postgres may be reading the last good settings in its place.
		file = cmp.Or(m.lastGood().substitute(), file)
	}
	out, err := m.userFiles.Load(file)
	if err != nil {
		out = m.lastGoodLocations(dir)
	}
	if auto, err := m.userFiles.Load(filepath.Join(dir, "postgresql.auto.conf")); err == nil {
		maps.Copy(out, auto)
	}
	for _, s := range m.Args.Settings {
		out[s.Name] = s.Value
	}
	return out
}

// userConf is the user's postgresql.conf, or "" if there is none. One that the user named outside the data directory is
// returned even if it is missing, so that Postgres refuses to start and reports why.
func (m *Manager) userConf() string {
	if f := m.UserFile("postgresql.conf"); fsinfo.HasEntry(f) || filepath.Dir(f) != filepath.Clean(m.DataDir) {
		return f
	}
	return ""
}

// overrideUnworkable replaces in user the settings with which a cluster cannot work, logs each, and returns them for
// the command line.
func (m *Manager) overrideUnworkable(user map[string]string) (out []guc.Setting) {
	for _, c := range m.corrections(user) {
		m.Log.Warn("a setting of Postgres is overridden", "name", c.Name, "given", user[c.Name], "used", c.Value, "reason", c.Why)
		user[c.Name], out = c.Value, append(out, c.Setting)
	}
	return out
}

// locationOverrides pins the file locations that a configuration written for a single server points elsewhere. For
// data_directory, the last value in a file wins even against -D.
func (m *Manager) locationOverrides(user map[string]string) []guc.Setting {
	return slices.DeleteFunc([]guc.Setting{
		{Name: "data_directory", Value: m.DataDir}, {Name: "hba_file", Value: m.confFile("pg_hba.conf")}, {Name: "ident_file", Value: m.confFile("pg_ident.conf")},
	}, func(s guc.Setting) bool {
		return user[s.Name] == "" || (s.Name != "data_directory" && m.InPlace.readsUserRules())
	})
}

// SocketFiles are the sockets that Postgres will create, and their lock files.
func (m *Manager) SocketFiles() []string {
	dirs := conf.DefaultSocketDir
	user := m.UserSettings()
	for _, c := range m.corrections(user) {
		user[c.Name] = c.Value
	}
	if d := user["unix_socket_directories"]; d != "" {
		dirs = d
	}
	var files []string
	for dir := range strings.SplitSeq(dirs, ",") {
		name := filepath.Join(strings.Trim(dir, "\t \""), ".s.PGSQL."+strconv.Itoa(m.ConfiguredPort(user)))
		files = append(files, name, name+".lock")
	}
	return files
}

// ConfiguredPort is where Postgres will listen.
func (m *Manager) ConfiguredPort(user map[string]string) int {
	if n, err := strconv.Atoi(user["port"]); err == nil {
		return n
	}
	if n, err := strconv.Atoi(proc.Getenv(m.Env, "PGPORT")); err == nil {
		return n
	}
	return 5432
}

// StripAutoConf removes managed settings from postgresql.auto.conf. Postgres must be down.
func (m *Manager) StripAutoConf() ([]guc.Setting, error) {
	if m.InPlace != nil {
		return nil, nil
	}
	path := m.dataFile("postgresql.auto.conf")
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
	return removed, m.Save(path, []byte(out))
}

// UndoOverrides resets managed settings that were changed by ALTER SYSTEM, and returns them. The status reports that.
func (m *Manager) UndoOverrides(ctx context.Context) ([]guc.Setting, error) {
	path := m.dataFile("postgresql.auto.conf")
	seen := fswatch.StampOf(path)
	if m.InPlace != nil || seen == m.managed.snapshot().autoConfSeen {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("undo overrides: %w", err)
	}
	_, found := conf.StripManaged(string(text))
	if len(found) == 0 {
		m.managed.setAutoConfSeen(seen)
		if m.managed.undoing.Swap(false) { // an earlier call has failed before its reload
			return nil, m.server.SignalReload()
		}
		return nil, nil
	}
	// Postgres itself removes them: it holds the lock that keeps a simultaneous ALTER SYSTEM from losing this change.
	for _, s := range found {
		if err := m.server.Exec(ctx, "undo", "ALTER SYSTEM RESET "+s.Name); err != nil {
			m.managed.undoing.Store(true)
			return found, fmt.Errorf("undo override of %s: %w", s.Name, err)
		}
	}
	// The next synchronization of the files puts this into the status.
	m.config.undone.Store(new(describeOverrides(found)))
	return found, m.server.SignalReload()
}

// describeOverrides leaves the values out: primary_conninfo may hold a password.
func describeOverrides(all []guc.Setting) string {
	var parts []string
	for _, s := range all {
		parts = append(parts, s.Name+" "+cmp.Or(guc.ManagedReason(s.Name, s.Value), "is managed by pgquorum"))
	}
	return strings.Join(parts, ". ")
}
