// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// A volume may hold a database in another place than PGDATA, because images and their versions differ in that. To
// overlook it would start an empty database beside it. This file looks in all likely places for data directories, and
// for state directories, in which a node keeps its identity and raft's log. It only gathers Facts, and decides nothing.
//
// It usually runs as root, on files that the postgres user can change. So it trusts neither their links nor their
// content.

// identityFile is what a node writes first into its state directory.
const identityFile = "identity.json"

// controlFile is in every data directory, and in nothing else.
const controlFile = "global/pg_control"

// Inspect reads the volume for FindLayout. It changes nothing. An unreadable directory is an error, never taken for
// empty.
func Inspect(a Request) (Facts, error) {
	mounts, err := readMounts()
	if err != nil {
		return Facts{}, err
	}
	return inspect(a, mounts, volumeRoot)
}

func inspect(a Request, mounts []Mount, home string) (Facts, error) {
	// Real has the targets of symbolic links, and Same the aliases of a data directory. Used has each state directory's
	// last data directory, and Kits the major versions whose binaries are saved there.
	f := Facts{Mounts: mounts, Real: map[string]string{}, Used: map[string]string{}, Kits: map[string][]string{}, Same: map[string]string{}}
	candidates, err := candidateDirs(a, mounts, home)
	if err != nil {
		return f, err
	}
	for i := 0; i < len(candidates); i++ { // the list grows: a state directory names its last data directory
		path := candidates[i]
		d, found, err := inspectDataDir(path, mounts)
		if err != nil {
			return f, fmt.Errorf("search for data in %s: %w", path, err)
		}
		f.resolve(path)
		if found {
			f.add(d)
		}
		f.inspectPlaced(path)
		state := filepath.Join(path, stateName) // pointless but harmless if path is a data directory
		for _, state := range []string{state, filepath.Join(filepath.Dir(path), stateName), a.StateDir} {
			if fsinfo.Resolves(filepath.Join(state, identityFile)) && !slices.Contains(f.States, state) {
				f.States = append(f.States, state)
				f.readStateDir(state)
				if used := f.Used[state]; used != "" && !slices.Contains(candidates, used) {
					candidates = append(candidates, used)
				}
			}
			f.resolve(state)
		}
	}
	err = f.inspectReplaced(a) // the directory of PGQUORUM_ADOPT_FROM
	return f, err
}

// add records a data directory once, although links and mounts may show it at several paths. It prefers a path without
// links.
func (f *Facts) add(d Data) {
	i := slices.IndexFunc(f.Data, func(known Data) bool { return fsinfo.Same(known.Path, d.Path) })
	if i < 0 {
		f.Data = append(f.Data, d)
		return
	}
	if f.Real[f.Data[i].Path] != "" && f.Real[d.Path] == "" {
		f.Data[i], d = d, f.Data[i]
	}
	for alias, path := range f.Same {
		if path == d.Path {
			f.Same[alias] = f.Data[i].Path
		}
	}
	f.Same[d.Path] = f.Data[i].Path
}

// dataDirFile holds the path of the data directory, relative to the state directory.
const dataDirFile = "datadir"

// readStateDir reads what a node has left in its state directory.
func (f *Facts) readStateDir(state string) {
	if text, err := readNoFollow(filepath.Join(state, dataDirFile)); err == nil {
		// The postgres user can write this file, and root chowns the directory it names. So that must be on the same
		// volume.
		used, volume := filepath.Join(state, strings.TrimSpace(string(text))), findMount(f.Mounts, state)
		if volume.Point != "/" && findMount(f.Mounts, used) == volume {
			f.Used[state] = used
		}
	}
	f.readKits(state)
}

func (f *Facts) readKits(state string) {
	kits, _ := os.ReadDir(filepath.Join(state, kit.Dir))
	for _, k := range kits {
		f.Kits[state] = append(f.Kits[state], k.Name())
	}
}

// RecordDataDir records the data directory in the state directory, because the next image may have another default PGDATA.
func (l Layout) RecordDataDir() error {
	path, err := filepath.Rel(l.StateDir, l.DataDir)
	if err != nil {
		return err
	}
	file := filepath.Join(l.StateDir, dataDirFile)
	if text, err := os.ReadFile(file); err == nil && string(text) == path+"\n" {
		return nil
	}
	return durable.WriteFile(file, []byte(path+"\n"))
}

// candidateDirs returns the directories in which known images keep their data, on the volumes that this image may have.
func candidateDirs(a Request, mounts []Mount, home string) ([]string, error) {
	var out []string
	add := func(path string) {
		if !slices.Contains(out, path) {
			out = append(out, path)
		}
	}
	var roots []string
	if config.Inside(a.DataDir, home) {
		roots = append(roots, home)
	}
	if old := filepath.Join(home, "data"); len(roots) > 0 || isMountPoint(mounts, old) {
		roots = append(roots, old)
	}
	if m := findMount(mounts, a.DataDir); m.Point != "/" {
		roots = append(roots, m.Point)
	}
	for _, root := range roots {
		for _, name := range []string{"", "data", "pgdata"} {
			add(filepath.Join(root, name))
		}
		for _, path := range findCustomDataDirs(root) {
			add(path)
		}
		entries, err := os.ReadDir(root)
		if err != nil && !isNotExist(err) {
			return nil, fmt.Errorf("search for data: %w", err)
		}
		for _, e := range entries {
			if _, err := strconv.ParseFloat(e.Name(), 32); err != nil { // not named after a version, such as 17 or 9.6
				continue
			}
			for _, name := range []string{"data", "docker", "main"} {
				add(filepath.Join(root, e.Name(), name))
				add(filepath.Join(root, e.Name(), name+adoptingSuffix)) // of an interrupted move into a cluster
			}
		}
	}
	add(a.DataDir)
	for _, path := range a.replacedCandidates() {
		add(path)
	}
	if below, err := filepath.Rel(home, a.DataDir); err == nil && filepath.IsLocal(below) {
		add(filepath.Join(home, "data", below))
	}
	return out, nil
}

// findCustomDataDirs finds data directories at paths that users of Patroni, pg_auto_failover and others have chosen.
func findCustomDataDirs(root string) (out []string) {
	for _, depth := range []string{"*", "*/*"} {
		found, _ := filepath.Glob(filepath.Join(root, depth, controlFile))
		for _, path := range found {
			if path = strings.TrimSuffix(path, "/"+controlFile); !isBackupCopy(root, path) {
				out = append(out, path)
			}
		}
	}
	return out
}

// isBackupCopy reports whether a data directory is a spare copy: a base backup, or one of ours, which have a dot in
// their names.
func isBackupCopy(root, path string) bool {
	_, err := os.Lstat(filepath.Join(path, "backup_label"))
	return err == nil || strings.Contains(strings.TrimPrefix(path, root), ".")
}

// WitnessDataDir returns a data directory on the volume of a witness's state directory, or "".
func WitnessDataDir(state string) (string, error) {
	f, err := Inspect(Request{DataDir: filepath.Join(filepath.Dir(state), "data"), StateDir: state})
	if err != nil || len(f.Data) == 0 {
		return "", err
	}
	return f.Data[0].Path, nil
}

// readNoFollow reads a file that a message may quote. It follows no symbolic link: we are still root, and the postgres
// user could point one at a secret.
func readNoFollow(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if errors.Is(err, syscall.ELOOP) {
		return nil, fmt.Errorf("%s is a symbolic link, and has to be a file: put the file back, or move this volume aside", path)
	} else if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(f)
	return text, errors.Join(err, f.Close())
}

func isNotExist(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// resolve records where symbolic links lead a path. Its last components need not exist yet.
func (f *Facts) resolve(path string) {
	if path == "" {
		return
	}
	if to := f.followLinks(filepath.Clean(path)); to != path {
		f.Real[path] = to
	}
}

// followLinks looks at each directory once, because the paths of an inspection share most of theirs. A link that leads
// nowhere stays as it is.
func (f *Facts) followLinks(path string) string {
	parent := filepath.Dir(path)
	if to, known := f.followed[path]; known || parent == path {
		return cmp.Or(to, path)
	}
	to := filepath.Join(f.followLinks(parent), filepath.Base(path))
	if info, err := os.Lstat(to); err == nil && info.Mode()&fs.ModeSymlink != 0 {
		target, _ := filepath.EvalSymlinks(to)
		to = cmp.Or(target, to)
	}
	if f.followed == nil {
		f.followed = map[string]string{}
	}
	f.followed[path] = to
	return to
}

// inspectDataDir describes a directory. found reports whether it is a data directory.
func inspectDataDir(path string, mounts []Mount) (d Data, found bool, err error) {
	version, err := readNoFollow(filepath.Join(path, versionFile))
	if isNotExist(err) || origin.Guarded(path) { // where data has moved away, PG_VERSION only keeps initdb out
		return d, false, nil
	}
	if err != nil {
		return d, false, err
	}
	d = Data{Path: path, Major: strings.TrimSpace(string(version)), State: wal.StateInProduction}
	if c, err := wal.ReadControl(path); err == nil { // unreadable, and not needed, for an older major version
		d.State, d.SystemID = c.State, c.SystemID
	}
	there := func(name string) bool {
		_, err := os.Lstat(filepath.Join(path, name))
		return !isNotExist(err)
	}
	d.PIDFile = there("postmaster.pid")
	d.Backup = there("backup_label")
	d.Standby = there("standby.signal") || there("recovery.signal")
	for _, m := range mounts {
		if in, err := filepath.Rel(path, m.Point); err == nil && in != "." && filepath.IsLocal(in) {
			if entries, err := os.ReadDir(m.Point); err != nil || len(entries) > 0 {
				d.Volumes = append(d.Volumes, m.Point)
			}
		}
	}
	opts, _ := os.ReadFile(filepath.Join(path, "postmaster.opts"))
	d.Bitnami = strings.HasPrefix(string(opts), bitnamiBinDir)
	d.Links = readLinks(path)
	d.Settings = commandSettings(path)
	return d, true, nil
}

func readLinks(path string) []Link {
	var out []Link
	for _, dir := range []string{"", "pg_tblspc"} {
		entries, _ := os.ReadDir(filepath.Join(path, dir))
		for _, e := range entries {
			name := filepath.Join(dir, e.Name())
			target, err := os.Readlink(filepath.Join(path, name))
			if err != nil {
				continue
			}
			_, err = os.Stat(filepath.Join(path, name))
			out = append(out, Link{Name: name, Target: target, Gone: err != nil})
		}
	}
	return out
}

// commandSettings returns the settings that have a path in a command, from the files that move with the data. Plain
// file names are fixed after the move.
func commandSettings(path string) []Setting {
	var out []Setting
	for _, file := range []string{"postgresql.conf", "postgresql.auto.conf"} {
		text, _ := os.ReadFile(filepath.Join(path, file)) // Postgres reports a missing file when it starts
		all, _ := conf.Parse(string(text))
		for _, s := range all {
			if strings.Contains(s.Value, "/") && strings.Contains(s.Value, " ") {
				out = append(out, Setting{File: file, Name: s.Name, Value: s.Value})
			}
		}
	}
	return out
}
