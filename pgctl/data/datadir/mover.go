// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// To replace a database by renaming the data directory is not possible in a container: the directory may be a mount
// point, and may have further mounts inside. So the database moves entry by entry, and around the mounts. Of those
// there are two kinds. A "storage mount", such as a disk for pg_wal, stays in place while its content moves. Any other
// is the user's, and is left alone.
//
// isData selects the entries that make up the database, and isOwn all others, such as the configuration (entries.go).

// mover moves entries into and out of the data directory. No mount ever moves: a renamed directory would take its
// mounts along, and the next container would have them at the old path again. Whatever it does may be interrupted and
// repeated.
//
// Names are relative to the data directory.
type mover struct {
	root    string
	mounts  []string // the mount points below root
	rename  func(from, to string) error
	changed map[string]bool // directories that are not synced yet
}

func (d *Dir) mover() (*mover, error) {
	mounts, err := d.mounts(d.opt.Path)
	return &mover{root: d.opt.Path, mounts: mounts, rename: d.rename, changed: map[string]bool{}}, err
}

func (m *mover) path(name string) string { return filepath.Join(m.root, name) }

func (m *mover) mounted(name string) bool { return slices.Contains(m.mounts, name) }

func (m *mover) mountBelow(name string) bool {
	return slices.ContainsFunc(m.mounts, func(mount string) bool { return strings.HasPrefix(mount, name+"/") })
}

// isStorageMount reports whether a mount is a writable directory in which Postgres keeps data. Its content is replaced
// like any data.
func (m *mover) isStorageMount(name string) bool {
	info, err := os.Stat(m.path(name))
	return holdsData(name) && err == nil && info.IsDir() && !errors.Is(unix.Access(m.path(name), unix.W_OK), unix.EROFS)
}

// listEntries returns the wanted entries of a directory. A missing directory has none. global, which has the control file,
// comes first: it moves out first and in last, so that no server can start on half a database.
func listEntries(dir string, want func(name string) bool) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		name := e.Name()
		if !want(name) || name == NodeDir {
			continue
		}
		if name == globalDir {
			names = slices.Insert(names, 0, name)
		} else {
			names = append(names, name)
		}
	}
	return names, err
}

// walkMovable calls f for the largest subtrees of the named entries of dir that contain no mount of the data directory.
func (m *mover) walkMovable(dir string, names []string, f func(name string) error) error {
	for _, name := range names {
		var err error
		switch {
		case m.mounted(name) && !m.isStorageMount(name):
			continue // it is the user's, with all that is in it
		case m.mounted(name) || m.mountBelow(name):
			err = m.walkInside(dir, name, f)
		default:
			err = f(name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// walkInside is walkMovable for the content of a directory that cannot move as a whole.
func (m *mover) walkInside(dir, name string, f func(name string) error) error {
	inside, err := listEntries(filepath.Join(dir, name), func(name string) bool { return name != "lost+found" })
	if err != nil {
		return err
	}
	for i := range inside {
		inside[i] = filepath.Join(name, inside[i])
	}
	return m.walkMovable(dir, inside, f)
}

// movable lists what walkMovable visits in the wanted entries of the data directory.
func (m *mover) movable(want func(name string) bool) (found []string, err error) {
	names, err := listEntries(m.root, want)
	if err != nil {
		return nil, err
	}
	err = m.walkMovable(m.root, names, func(name string) error {
		found = append(found, name)
		return nil
	})
	return found, err
}

// moveOut moves the wanted entries of the data directory to another one.
func (m *mover) moveOut(to string, want func(name string) bool) error {
	names, err := m.movable(want)
	for _, name := range names {
		if err == nil {
			err = m.move(m.path(name), filepath.Join(to, name))
		}
	}
	return errors.Join(err, m.sync())
}

// moveIn moves the database of another directory into the data directory, global last.
func (m *mover) moveIn(from string) error {
	names, err := listEntries(from, isData)
	if err != nil {
		return err
	}
	slices.Reverse(names)
	return errors.Join(m.walkMovable(from, names, func(name string) error { return m.move(filepath.Join(from, name), m.path(name)) }), m.sync())
}

// remove deletes the wanted entries of the data directory.
func (m *mover) remove(want func(name string) bool) error {
	names, err := m.movable(want)
	for _, name := range names {
		if err == nil {
			err = os.RemoveAll(m.path(name))
			m.changed[filepath.Dir(m.path(name))] = true
		}
	}
	return errors.Join(err, m.sync())
}

// A conflictFunc decides between two files of the same name: true replaces the existing one.
type conflictFunc func(name string, incoming, existing fs.FileInfo) bool

// mergeOwnFiles moves the non-database entries of another directory into the data directory, where their names are
// free. With a conflictFunc it also merges directories, and may replace files. It never crosses a mount or a symbolic
// link.
func (m *mover) mergeOwnFiles(from string, replaces conflictFunc) error {
	names, err := listEntries(from, isOwn)
	for _, name := range names {
		if err == nil {
			err = m.mergeEntry(from, name, replaces)
		}
	}
	return errors.Join(err, m.sync())
}

// mergeEntry is mergeOwnFiles for one entry. What it does not move stays in from.
func (m *mover) mergeEntry(from, name string, replaces conflictFunc) error {
	source, target := filepath.Join(from, name), m.path(name)
	existing, err := os.Lstat(target)
	if errors.Is(err, fs.ErrNotExist) {
		return m.move(source, target)
	}
	if err != nil {
		return err
	}
	leadsElsewhere := m.mounted(name) || existing.Mode()&fs.ModeSymlink != 0
	if replaces == nil || leadsElsewhere {
		return nil
	}
	incoming, err := os.Lstat(source)
	switch {
	case err != nil:
		return err
	case incoming.IsDir() && existing.IsDir():
		entries, err := os.ReadDir(source)
		for _, e := range entries {
			if err == nil {
				err = m.mergeEntry(from, filepath.Join(name, e.Name()), replaces)
			}
		}
		return err
	case m.mountBelow(name) || !replaces(name, incoming, existing):
		return nil
	case incoming.IsDir() || existing.IsDir(): // rename cannot replace a file by a directory, or the reverse
		if err := os.RemoveAll(target); err != nil {
			return err
		}
	}
	return m.move(source, target)
}

// move is a rename that also merges into an existing directory, and copies across mounts.
func (m *mover) move(from, to string) error {
	if err := m.mkdir(filepath.Dir(to)); err != nil {
		return err
	}
	m.changed[filepath.Dir(from)], m.changed[filepath.Dir(to)] = true, true
	failed := m.rename(from, to)
	if !errors.Is(failed, syscall.EXDEV) && !errors.Is(failed, syscall.EEXIST) {
		return failed
	}
	// The source is removed only when its copy is durable.
	info, err := os.Lstat(from)
	switch {
	case err != nil:
		return err
	case info.IsDir():
		entries, err := os.ReadDir(from)
		err = errors.Join(err, m.mkdir(to))
		for _, e := range entries {
			if err == nil {
				err = m.move(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()))
			}
		}
		if err != nil {
			return err
		}
	case info.Mode()&fs.ModeSymlink != 0:
		err = errors.Join(durable.Remove(to), copyLink(from, to), durable.SyncDir(filepath.Dir(to)))
	case info.Mode().IsRegular():
		err = errors.Join(durable.Remove(to), durable.Copy(from, to), durable.SyncDir(filepath.Dir(to)))
	}
	if err != nil {
		return err
	}
	delete(m.changed, from)
	return os.Remove(from)
}

func copyLink(from, to string) error {
	target, err := os.Readlink(from)
	if err != nil {
		return err
	}
	return os.Symlink(target, to)
}

// mkdir creates a directory and its parents durably, with the data directory's mode, from which Postgres' programs
// infer group access.
func (m *mover) mkdir(dir string) error {
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := m.mkdir(filepath.Dir(dir)); err != nil {
		return err
	}
	mode := fs.FileMode(0o700)
	if info, err := os.Stat(m.root); err == nil && info.Mode().Perm() == 0o750 {
		mode = 0o750
	}
	return durable.Mkdir(dir, mode)
}

// sync makes the moves and deletions so far durable. It is deferred to the end of an operation, so that each directory
// is fsynced only once.
func (m *mover) sync() (err error) {
	for dir := range m.changed {
		err = errors.Join(err, durable.SyncDir(dir))
	}
	clear(m.changed)
	return err
}

func isLink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}
