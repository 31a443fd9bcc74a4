// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A single file that the postgres user may not open, such as one that root has created, makes pg_rewind or a base
// backup fail halfway, when the old data may already be unusable. So permissions are checked beforehand.
//
// The node's "own files" are the entries of the data directory that are not the database, such as its configuration. A
// source must be able to read both kinds. A target changes only the database.

// A Use is a purpose for which the files of a data directory need permissions (PROTOCOL 8.13).
type Use int

// The uses.
const (
	CopyOwnFiles Use = iota // the part of CopyAll whose cost does not grow with the database
	CopyAll                 // as the source of a rewind, clone or base backup
	RewindData              // as the target of a rewind
	DeleteData              // to make room for a clone
)

// maxDenied bounds the result of Denied.
const maxDenied = 5

// Denied returns the first few paths whose permissions prevent a use. Other errors are left to that use: files come and
// go while Postgres runs.
func (d *Dir) Denied(use Use) []string {
	w := accessWalk{root: d.opt.Path, use: use}
	var names []string
	if use == CopyOwnFiles || use == CopyAll {
		names, _ = listEntries(w.root, func(name string) bool { return use == CopyAll || isOwn(name) })
	} else if m, err := d.mover(); err == nil {
		// movable leaves out the user's mounts. A pg_wal that is itself a mount or a link is external: a rewind reaches
		// it through a link, so it is added below as a whole.
		names, _ = m.movable(func(name string) bool {
			return isData(name) && (name != walDir || use == DeleteData || !m.walIsExternal())
		})
		if use == RewindData && m.walIsExternal() {
			names = append(names, walDir)
		}
	}
	for _, name := range names {
		w.visitPath(name)
	}
	return w.denied
}

// needs returns the permissions that an entry must grant, as for access(2).
func (u Use) needs(name string, dir bool) uint32 {
	switch changes := u == RewindData || u == DeleteData; {
	case dir && changes:
		return unix.R_OK | unix.W_OK | unix.X_OK
	case dir:
		return unix.R_OK | unix.X_OK
	case u == DeleteData:
		return unix.F_OK
	case changes && filepath.Dir(name) != ".": // signal files, which root may create, are only deleted
		return unix.R_OK | unix.W_OK
	}
	return unix.R_OK
}

type accessWalk struct {
	root   string
	use    Use
	denied []string
}

// visitPath checks what has this name relative to the root, and what is below it.
func (w *accessWalk) visitPath(name string) {
	path := filepath.Join(w.root, name)
	info, err := os.Lstat(path)
	if err != nil {
		return
	}
	parent, err := openDir(filepath.Dir(path))
	if err != nil {
		return
	}
	defer func() { _ = parent.Close() }() // it was only read
	w.visit(parent, name, info.Mode())
}

// visit checks an entry of the directory parent, and what is below it. name is relative to the root. A lookup from the
// open parent costs one step, where a whole path would cost a dozen, some of them in the container's overlay.
func (w *accessWalk) visit(parent *os.File, name string, mode fs.FileMode) {
	// Postgres follows the links to its WAL and tablespaces, so those count as directories. A link that is only deleted
	// or moved needs no permission of its own.
	link := mode&fs.ModeSymlink != 0
	dir := mode.IsDir() || (link && w.use != DeleteData && (name == walDir || filepath.Dir(name) == "pg_tblspc"))
	if len(w.denied) == maxDenied || (link && !dir && (w.use == RewindData || w.use == DeleteData)) {
		return
	}
	if errors.Is(unix.Faccessat(int(parent.Fd()), filepath.Base(name), w.use.needs(name, dir), 0), fs.ErrPermission) {
		w.denied = append(w.denied, filepath.Join(w.root, name))
		return
	}
	if !dir {
		return
	}
	opened, err := openDir(filepath.Join(w.root, name))
	if err != nil {
		return
	}
	defer func() { _ = opened.Close() }() // it was only read
	entries, _ := opened.ReadDir(-1)
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) }) // for a steady result
	for _, e := range entries {
		w.visit(opened, name+"/"+e.Name(), e.Type())
	}
}

// openDir opens nothing but a directory: a named pipe in its place would block.
func openDir(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
}
