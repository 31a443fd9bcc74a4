// SPDX-License-Identifier: Apache-2.0

package datadir

import "os"

// A base backup has the configuration files of the server that it was taken from. Extracted in place, they would
// overwrite the node's "own files", which are the entries of the data directory that are not the database, and would be
// written through its mounts and links. So unless the directory is empty, the backup is extracted into a subdirectory
// and moved from there.

// Unpack has write extract a base backup, and moves its files into a data directory that has no database. The node's
// own files are unchanged.
func Unpack(pgdata string, write func(dir string) error) error {
	return New(Options{Path: pgdata}).unpack(write)
}

func (d *Dir) unpack(write func(dir string) error) error {
	// The WAL that the restore has already fetched is in nobody's way.
	if others, err := listEntries(d.opt.Path, func(name string) bool { return name != restoreSpool }); err != nil {
		return err
	} else if len(others) == 0 {
		return write(d.opt.Path)
	}
	stage := d.file(stageDir)
	m, err := d.mover()
	if err == nil {
		err = m.mkdir(stage)
	}
	if err == nil {
		err = write(stage)
	}
	if err != nil {
		return err
	}
	if err := m.mergeOwnFiles(stage, neverReplace); err != nil {
		return err
	}
	if err := m.moveIn(stage); err != nil {
		return err
	}
	return os.RemoveAll(stage)
}

// neverReplace keeps every existing file. Unlike a nil conflictFunc, it lets directories of the same name be merged.
func neverReplace(string, os.FileInfo, os.FileInfo) bool { return false }
