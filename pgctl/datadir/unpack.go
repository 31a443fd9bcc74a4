// SPDX-License-Identifier: Apache-2.0

package datadir

import "os"

// Unpack has write extract a base backup, and moves its files into a data directory that has no database. The node's
// own files are unchanged.
func Unpack(pgdata string, write func(dir string) error) error {
	return New(Options{Path: pgdata}).unpack(write)
}

func (d *Dir) unpack(write func(dir string) error) error {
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

func neverReplace(string, os.FileInfo, os.FileInfo) bool { return false }
