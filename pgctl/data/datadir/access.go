// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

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
		if info, err := os.Lstat(d.file(name)); err == nil {
			w.visit(name, info.Mode())
		}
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

func (w *accessWalk) visit(name string, mode fs.FileMode) {
	// Postgres follows the links to its WAL and tablespaces, so those count as directories. A link that is only deleted
	// or moved needs no permission of its own.
	link := mode&fs.ModeSymlink != 0
	dir := mode.IsDir() || (link && w.use != DeleteData && (name == walDir || filepath.Dir(name) == "pg_tblspc"))
	if len(w.denied) == maxDenied || (link && !dir && (w.use == RewindData || w.use == DeleteData)) {
		return
	}
	path := filepath.Join(w.root, name)
	if errors.Is(unix.Access(path, w.use.needs(name, dir)), fs.ErrPermission) {
		w.denied = append(w.denied, path)
	} else if dir {
		entries, _ := os.ReadDir(path)
		for _, e := range entries {
			w.visit(filepath.Join(name, e.Name()), e.Type())
		}
	}
}
