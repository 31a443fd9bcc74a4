// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// There are two sets of configuration files: the user's, and those that pgquorum generates from them for Postgres to
// read. This file has two jobs:
//
//   - It notices edits of either set cheaply, because the synchronization with the cluster asks several times a second
//     (each pass is a round). It keeps a stamp of each file, its time and size, and compares the stamps only after
//     an inotify event or every few seconds.
//   - It imports edits of the generated files. SHOW config_file and SHOW hba_file name those, so people edit them, and
//     the next generation would undo that. Such an edit is moved to the user's file first (PROTOCOL 21.5).

// configFiles are the user's configuration files. One is shared, and so may be replicated and rewritten, if it is in
// the data directory and no part of its path there is a mount or a symbolic link.
func (m *Manager) configFiles() *confsync.Files {
	user := sync.OnceValue(m.UserSettings)
	mounted := sync.OnceValue(func() []string {
		names, _ := mounts.Below(m.DataDir) // a mount that is missed here cannot be replaced either
		return names
	})
	// OwnIncludes means that the files which the rules include are not replicated in this cluster yet. NoRuleIncludes
	// means that this Postgres has no include directives for rules.
	state := m.config.cluster.Load()
	return &confsync.Files{
		Source: conf.Disk{}, OwnIncludes: state != nil && state.OwnIncludes, NoRuleIncludes: !pgmajors.RuleIncludes.In(m.server.Major()),
		Paths: map[cluster.ConfigFile]string{
			cluster.FileConf: m.userConf(), cluster.FileAuto: m.dataFile(string(cluster.FileAuto)),
			cluster.FileHBA: m.userFileFrom("pg_hba.conf", user), cluster.FileIdent: m.userFileFrom("pg_ident.conf", user),
		},
		Shared: func(path string) bool {
			name, inside := strings.CutPrefix(filepath.Clean(path), filepath.Clean(m.DataDir)+"/")
			for ; inside && name != "."; name = filepath.Dir(name) {
				info, err := os.Lstat(m.dataFile(name))
				inside = !slices.Contains(mounted(), name) && (err != nil || info.Mode()&os.ModeSymlink == 0)
			}
			return inside
		},
	}
}

// watchConfigFiles is configFiles, and has the next round notice a change of any file that is read.
func (m *Manager) watchConfigFiles() *confsync.Files {
	w, files := &m.config.watched, m.configFiles()
	w.user, w.compareAt, files.Source = map[string]fswatch.Stamp{}, time.Time{}, w
	for file, path := range files.Paths {
		w.stamp(path)
		if file == cluster.FileConf {
			w.stamp(m.UserFile("postgresql.conf")) // it may be missing
			_, _ = files.Lines(file)               // the includes of a mounted file
		}
	}
	return files
}

// watchedFiles is a conf.Source that remembers how the files were when they were first read.
type watchedFiles struct {
	user, generated map[string]fswatch.Stamp

	events    *fswatch.Watcher
	compareAt time.Time // until then the files are as stamped, unless there is an event
}

// unreportedEditDelay is how late an edit may be noticed that inotify does not report, as on a network file system.
const unreportedEditDelay = 5 * time.Second

// unchanged reports whether all files are as stamped.
func (w *watchedFiles) unchanged() bool {
	if !w.events.Changed() && time.Now().Before(w.compareAt) {
		return true
	}
	w.compareAt = time.Time{}
	watched := w.watch(w.user) && w.watch(w.generated) // first, so that no edit falls between the two
	if w.generatedChanged() || w.userChanged() {
		return false
	}
	if watched {
		w.compareAt = time.Now().Add(unreportedEditDelay)
	}
	return true
}

// watch reports whether an edit of any of these paths will be an event. A mounted file's directory does not get it.
func (w *watchedFiles) watch(stamps map[string]fswatch.Stamp) bool {
	for path := range stamps {
		if err := w.events.Add(path); (err != nil && !errors.Is(err, fs.ErrNotExist)) || w.events.Add(filepath.Dir(path)) != nil {
			return false
		}
	}
	return true
}

func (w *watchedFiles) stamp(path string) { w.user[path] = fswatch.StampOf(path) }

// ReadFile reads a file.
func (w *watchedFiles) ReadFile(path string) ([]byte, error) {
	if _, known := w.user[path]; !known {
		w.stamp(path)
	}
	return conf.Disk{}.ReadFile(path)
}

// List lists a directory.
func (w *watchedFiles) List(dir string) ([]string, error) {
	if _, known := w.user[dir]; !known {
		w.stamp(dir)
	}
	return conf.Disk{}.List(dir)
}

func (w *watchedFiles) changedSinceRead(path string) bool {
	return fswatch.StampOf(path) != w.user[path]
}
func (w *watchedFiles) userChanged() bool      { return anyChanged(w.user) }
func (w *watchedFiles) generatedChanged() bool { return w.generated == nil || anyChanged(w.generated) }

func anyChanged(stamps map[string]fswatch.Stamp) bool {
	for path, was := range stamps {
		if fswatch.StampOf(path) != was {
			return true
		}
	}
	return false
}

// lastChange is when a file was last changed or put in place. A copy may have an older modification time.
func (w *watchedFiles) lastChange() (last time.Time) {
	for path := range w.user {
		var s syscall.Stat_t
		if syscall.Stat(path, &s) == nil && time.Unix(s.Ctim.Unix()).After(last) {
			last = time.Unix(s.Ctim.Unix())
		}
	}
	return last
}

// importGenerated moves edits of the generated files to the user's, while Postgres runs (PROTOCOL 21.5).
func (m *Manager) importGenerated(ctx context.Context) error {
	stamps := map[string]fswatch.Stamp{}
	for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
		stamps[m.confFile(name)] = fswatch.StampOf(m.confFile(name))
	}
	main, _ := os.ReadFile(m.confFile("postgresql.conf"))
	// The snapshot has the text as it was last generated.
	if string(main) != m.managed.snapshot().main {
		if err := errors.Join(m.importSettings(), m.reloadAndWait(ctx)); err != nil {
			return err
		}
	}
	if m.rulesEdited() {
		if _, err := m.RefreshHBA(); err != nil {
			return err
		}
	}
	m.config.watched.generated = stamps
	return nil
}

// importSettings moves the settings that somebody has put into the generated postgresql.conf to the user's. The caller
// then generates the file again.
func (m *Manager) importSettings() error {
	m.managed.writeMu.Lock()
	defer m.managed.writeMu.Unlock()
	return m.importSettingsLocked()
}

func (m *Manager) importSettingsLocked() error {
	path := m.confFile("postgresql.conf")
	text, _ := os.ReadFile(path) // no file, no edits
	// Each generated line carries its checksum, by which the lines that somebody has changed or added are found.
	edits := confsync.EditedSettings(string(text))
	if edits == "" {
		return nil
	}
	files, to := m.configFiles(), cluster.FileConf
	if !files.Shared(files.Paths[to]) { // a mounted file is never written
		to = cluster.FileAuto
	}
	files.Append(to, edits)
	m.Log.Info("an edit of a generated file is moved", "from", path, "to", files.Paths[to])
	if err := m.writeUserFiles(files); err != nil {
		return err
	}
	return m.Save(path, []byte(m.managed.snapshot().main))
}

// editedRules returns the user's pg_hba.conf or pg_ident.conf as somebody has edited it within the generated one.
func (m *Manager) editedRules(name string) (string, bool) {
	text, _ := os.ReadFile(m.confFile(name))
	// Usually the checksum matches, and the user's file need not be read.
	if _, edited := confsync.EditedRules(string(text), "", ""); !edited {
		return "", false
	}
	path := m.UserFile(name)
	file, _ := m.ruleSource.ReadFile(path)
	user := string(file)
	rendered := conf.Ident("", user, path)
	if name == "pg_hba.conf" {
		var rules string
		rules, user = m.oldAccess().userRules(user, m.flatRules(m.ruleSource, path, user))
		rendered = conf.HBA(conf.HBAParams{User: rules, UserFile: path, HostNetwork: hostNetwork() && m.InPlace == nil})
	}
	return confsync.EditedRules(string(text), user, confsync.CopiedRules(rendered))
}

func (m *Manager) rulesEdited() bool {
	_, hba := m.editedRules("pg_hba.conf")
	_, ident := m.editedRules("pg_ident.conf")
	return hba || ident
}

// importRules moves edits of the generated pg_hba.conf and pg_ident.conf to the user's. The caller then generates them
// again.
func (m *Manager) importRules(of ...cluster.ConfigFile) error {
	for _, file := range of {
		text, edited := m.editedRules(string(file))
		if !edited {
			continue
		}
		files, from := m.configFiles(), m.confFile(string(file))
		to := files.Paths[file]
		if files.Shared(to) {
			m.Log.Info("an edit of a generated file is moved", "from", from, "to", to)
		} else {
			m.Log.Warn("an edit of a generated file has no effect: change the mounted file instead", "edited", from, "mounted", to, "copy", from+".edited")
			to = from + ".edited"
		}
		if err := errors.Join(m.Save(to, []byte(text)), m.resetGenerated(from)); err != nil {
			return err
		}
	}
	return nil
}

// resetGenerated keeps an edit from being moved twice. A running Postgres needs the file, and its caller replaces it.
func (m *Manager) resetGenerated(path string) error {
	if m.running() {
		return nil
	}
	return durable.Remove(path)
}

// regenerateTries keeps constant edits from holding up a failover, which rewrites pg_hba.conf to keep clients out.
const regenerateTries = 3

// regenerate replaces a generated file with the result of render, which first takes up edits of that file. If another edit
// arrives meanwhile it begins again, because it would otherwise write over that one.
func regenerate(path string, render func() []byte, write func(string, []byte) error) (changed bool, err error) {
	for try := 1; ; try++ {
		before, edited := fswatch.StampOf(path), false
		changed, err = writeIfChanged(path, render(), func(path string, text []byte) error {
			if edited = try < regenerateTries && fswatch.StampOf(path) != before; edited {
				return nil
			}
			return write(path, text)
		})
		if !edited {
			return changed, err
		}
	}
}
