// SPDX-License-Identifier: Apache-2.0

package pgctl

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
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/internal/confsync"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/internal/pgmajors"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/internal/fswatch"
)

// configFiles are the user's configuration files.
func (p *Postgres) configFiles() *confsync.Files {
	user := sync.OnceValue(p.userSettings)
	mounted := sync.OnceValue(func() []string {
		names, _ := mounts.Below(p.opt.DataDir) // a mount that is missed here cannot be replaced either
		return names
	})
	state := p.config.cluster.Load()
	return &confsync.Files{
		Source: conf.Disk{}, OwnIncludes: state != nil && state.OwnIncludes, NoRuleIncludes: !pgmajors.RuleIncludes.In(p.major()),
		Paths: map[cluster.ConfigFile]string{
			cluster.FileConf: p.userConf(), cluster.FileAuto: p.dataFile(string(cluster.FileAuto)),
			cluster.FileHBA: p.userFileFrom("pg_hba.conf", user), cluster.FileIdent: p.userFileFrom("pg_ident.conf", user),
		},
		Shared: func(path string) bool {
			name, inside := strings.CutPrefix(filepath.Clean(path), filepath.Clean(p.opt.DataDir)+"/")
			for ; inside && name != "."; name = filepath.Dir(name) {
				info, err := os.Lstat(p.dataFile(name))
				inside = !slices.Contains(mounted(), name) && (err != nil || info.Mode()&os.ModeSymlink == 0)
			}
			return inside
		},
	}
}

// watchConfigFiles is configFiles, and has the next round notice a change of any file that is read.
func (p *Postgres) watchConfigFiles() *confsync.Files {
	w, files := &p.config.watched, p.configFiles()
	w.user, w.compareAt, files.Source = map[string]fileStamp{}, time.Time{}, w
	for file, path := range files.Paths {
		w.stamp(path)
		if file == cluster.FileConf {
			w.stamp(p.userFile("postgresql.conf")) // it may be missing
			_, _ = files.Lines(file)               // the includes of a mounted file
		}
	}
	return files
}

// watchedFiles is a conf.Source that remembers how the files were when they were first read.
type watchedFiles struct {
	user, generated map[string]fileStamp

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
func (w *watchedFiles) watch(stamps map[string]fileStamp) bool {
	for path := range stamps {
		if err := w.events.Add(path); err != nil && !errors.Is(err, fs.ErrNotExist) || w.events.Add(filepath.Dir(path)) != nil {
			return false
		}
	}
	return true
}

func (w *watchedFiles) stamp(path string) { w.user[path] = stampOf(path) }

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

func (w *watchedFiles) changedSinceRead(path string) bool { return stampOf(path) != w.user[path] }
func (w *watchedFiles) userChanged() bool                 { return anyChanged(w.user) }
func (w *watchedFiles) generatedChanged() bool            { return w.generated == nil || anyChanged(w.generated) }

func anyChanged(stamps map[string]fileStamp) bool {
	for path, was := range stamps {
		if stampOf(path) != was {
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
func (p *Postgres) importGenerated(ctx context.Context) error {
	stamps := map[string]fileStamp{}
	for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
		stamps[p.confFile(name)] = stampOf(p.confFile(name))
	}
	main, _ := os.ReadFile(p.confFile("postgresql.conf"))
	if string(main) != p.managed.snapshot().main {
		if err := errors.Join(p.importSettings(), p.reloadAndWait(ctx)); err != nil {
			return err
		}
	}
	if p.rulesEdited() {
		if _, err := p.RefreshHBA(); err != nil {
			return err
		}
	}
	p.config.watched.generated = stamps
	return nil
}

// importSettings moves the settings that somebody has put into the generated postgresql.conf to the user's. The caller
// then generates the file again.
func (p *Postgres) importSettings() error {
	p.managed.writeMu.Lock()
	defer p.managed.writeMu.Unlock()
	return p.importSettingsLocked()
}

func (p *Postgres) importSettingsLocked() error {
	path := p.confFile("postgresql.conf")
	text, _ := os.ReadFile(path) // no file, no edits
	edits := confsync.EditedSettings(string(text))
	if edits == "" {
		return nil
	}
	files, to := p.configFiles(), cluster.FileConf
	if !files.Shared(files.Paths[to]) {
		to = cluster.FileAuto
	}
	files.Append(to, edits)
	p.opt.Log.Info("an edit of a generated file is moved", "from", path, "to", files.Paths[to])
	if err := p.writeUserFiles(files); err != nil {
		return err
	}
	return p.writer.save(path, []byte(p.managed.snapshot().main))
}

// editedRules returns the user's pg_hba.conf or pg_ident.conf as somebody has edited it within the generated one.
func (p *Postgres) editedRules(name string) (string, bool) {
	text, _ := os.ReadFile(p.confFile(name))
	if _, edited := confsync.EditedRules(string(text), "", ""); !edited {
		return "", false
	}
	path := p.userFile(name)
	user, _ := os.ReadFile(path)
	rendered := conf.Ident("", string(user), path)
	if name == "pg_hba.conf" {
		rendered = conf.HBA(conf.HBAParams{User: string(user), UserFile: path, HostNetwork: hostNetwork()})
	}
	return confsync.EditedRules(string(text), string(user), confsync.CopiedRules(rendered))
}

func (p *Postgres) rulesEdited() bool {
	_, hba := p.editedRules("pg_hba.conf")
	_, ident := p.editedRules("pg_ident.conf")
	return hba || ident
}

// importRules moves edits of the generated pg_hba.conf and pg_ident.conf to the user's. The caller then generates both
// again.
func (p *Postgres) importRules() error {
	for _, file := range []cluster.ConfigFile{cluster.FileHBA, cluster.FileIdent} {
		text, edited := p.editedRules(string(file))
		if !edited {
			continue
		}
		files, from := p.configFiles(), p.confFile(string(file))
		to := files.Paths[file]
		if files.Shared(to) {
			p.opt.Log.Info("an edit of a generated file is moved", "from", from, "to", to)
		} else {
			p.opt.Log.Warn("an edit of a generated file has no effect: change the mounted file instead", "edited", from, "mounted", to, "copy", from+".edited")
			to = from + ".edited"
		}
		if err := errors.Join(p.writer.save(to, []byte(text)), p.resetGenerated(from)); err != nil {
			return err
		}
	}
	return nil
}

// resetGenerated keeps an edit from being moved twice. A running Postgres needs the file, and its caller replaces it.
func (p *Postgres) resetGenerated(path string) error {
	if p.Running() {
		return nil
	}
	return durable.Remove(path)
}
