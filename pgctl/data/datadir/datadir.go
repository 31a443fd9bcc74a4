// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
)

// A data directory holds more than the database. Its other entries, such as the configuration and whatever the user has
// mounted or linked there, are the node's "own files", and survive when the database is replaced (entries.go). So
// "empty" and "has no database" are different questions.
//
// pgquorum's records about the directory are kept outside it, in the state directory, where no rewind or clone touches
// them.

// Options describe a data directory.
type Options struct {
	Path    string // PGDATA
	State   string // the directory of our own files, on the same volume
	KeepOld int    // how many replaced data directories are kept
	WALDir  string // where the WAL of a new database goes; empty: it stays inside
	Node    string // tells this node from others that may have the same WALDir
	Spaces  *tablespace.Manager
	Log     *slog.Logger
}

// Dir is a data directory. It is safe for concurrent use, except that the methods that begin, continue or end an
// initialisation, a rewind or a clone must not overlap.
type Dir struct {
	opt       Options
	ballast   sync.Mutex // held while the ballast file is created or deleted
	measured  measurement
	*syscalls // a pointer, so that a Dir stays comparable
}

// syscalls holds the system calls that tests replace.
type syscalls struct {
	mounts func(dir string) ([]string, error)
	rename func(from, to string) error
}

// New returns a data directory. It reads and changes nothing.
func New(o Options) *Dir {
	if o.Spaces == nil {
		o.Spaces = tablespace.New(tablespace.Options{DataDir: o.Path})
	}
	return &Dir{opt: o, syscalls: &syscalls{mounts: mounts.Below, rename: os.Rename}}
}

// file is the path of a file in the data directory.
func (d *Dir) file(name string) string { return filepath.Join(d.opt.Path, name) }

// stateFile is the path of a file of ours.
func (d *Dir) stateFile(name string) string { return filepath.Join(d.opt.State, name) }

// WALDir resolves pg_wal, which may be a symbolic link to another volume.
func (d *Dir) WALDir() string {
	dir := d.file("pg_wal")
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		return real
	}
	return dir
}

// Sibling returns the path of a working copy of this directory.
func (d *Dir) Sibling(kind string) string { return Sibling(d.opt.Path, d.opt.State, kind) }

// UnusedSiblingPath returns the path beside the data directory that ends in kind-N, for the lowest N that is not in
// use.
func (d *Dir) UnusedSiblingPath(kind string) string {
	for n := 1; ; n++ {
		name := d.Sibling(fmt.Sprintf("%s-%d", kind, n))
		if !fsinfo.HasEntry(name) {
			return name
		}
	}
}

// Empty reports whether the data directory is missing or empty.
func (d *Dir) Empty() (bool, error) { return isEmpty(d.opt.Path) }

// HasNoDatabase reports whether the data directory contains only the user's mounts and links. A separate WAL volume may
// have outlived its data, and does not count.
func (d *Dir) HasNoDatabase() (bool, error) {
	if fsinfo.HasEntry(d.file(versionFile)) {
		return false, nil
	}
	m, err := d.mover()
	if err != nil {
		return false, err
	}
	// movable lists the entries that could be moved away, which leaves out the user's mounts.
	found, err := m.movable(func(name string) bool { return !d.ownLink(name) && (name != walDir || !m.mounted(name)) })
	if err != nil {
		return false, fmt.Errorf("inspect %s: %w", d.opt.Path, err)
	}
	return len(found) == 0, nil
}

func (d *Dir) ownLink(name string) bool { return isOwn(name) && isLink(d.file(name)) }

// Size is the disk space that the database occupies on the data directory's volume. With compression that is less than
// the sum of the file sizes.
func (d *Dir) Size() (bytes int64, err error) {
	m, err := d.mover()
	if err != nil {
		return 0, err
	}
	err = filepath.Walk(d.opt.Path+"/", func(path string, info fs.FileInfo, err error) error {
		name, _ := filepath.Rel(d.opt.Path, path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case name != "." && (m.mounted(name) || (filepath.Dir(name) == "." && isOwn(name))):
			if info != nil && info.IsDir() {
				return filepath.SkipDir
			}
			return nil
		case err == nil:
			bytes += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return err
	})
	return bytes, err
}

func isEmpty(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("inspect %s: %w", dir, err)
	}
	return len(entries) == 0, nil
}

// readJSON reads a file of ours into v, which is unchanged when there is no such file.
func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return durable.WriteFile(path, text)
}
