// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
)

// The first database of a cluster comes from initdb and the image's init scripts, or from a restored backup. If that
// fails or is killed, it leaves a directory that looks like a database, and would be served with half of its schema or
// data.
//
// So a mark in the state directory says "begun" before anything is written, and "done" once all is durable. A start
// that finds "begun" clears the remains and begins again. It deletes them only if they cannot hold a user's data, and
// otherwise moves them aside or refuses. Files that were there before, such as the user's mounts and links, stay.

// initFile records whether the first initialisation has finished.
const initFile = "initdone"

// initMark is the content of initFile.
type initMark struct {
	State    string           `json:"state"`
	Left     string           `json:"left,omitempty"`    // controlChecksum after an initialisation that has failed
	Restore  bool             `json:"restore,omitempty"` // the data comes from a backup, and not from initdb
	SystemID cluster.SystemID `json:"system_id,omitempty"`

	Own     []string `json:"own,omitempty"`     // the node's files from before a restore
	Dropped bool     `json:"dropped,omitempty"` // the restore's files are deleted
}

const (
	initBegun = "begun"
	initDone  = "done"
)

// InitUnfinished reports whether the first initialisation has begun but not finished.
func (d *Dir) InitUnfinished() (bool, error) {
	var m initMark
	err := readJSON(d.stateFile(initFile), &m)
	return m.State == initBegun, err
}

// BeginInit creates an empty data directory for the first initialisation, and records that it has begun.
func (d *Dir) BeginInit() error { return d.beginInit(initMark{State: initBegun}) }

// BeginRestore does the same for a backup that is to be restored.
func (d *Dir) BeginRestore() error { return d.beginInit(initMark{State: initBegun, Restore: true}) }

func (d *Dir) beginInit(next initMark) error {
	var mark initMark
	if err := readJSON(d.stateFile(initFile), &mark); err != nil {
		return err
	}
	if mark.State == initBegun && mark.Restore && !next.Restore { // an empty database would pass for the restored one
		return errors.New("a restore was started here and has not finished, but PGQUORUM_RESTORE is no longer set: set it again. " +
			"If you want an empty database, move the volumes of all nodes aside")
	}
	vacant, err := d.HasNoDatabase()
	if err != nil {
		return err
	}
	if !vacant && mark.State != initBegun {
		return fmt.Errorf("%s is not empty", d.opt.Path)
	}
	if !vacant {
		if err := d.clearUnfinished(mark); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(d.opt.Path, 0o700); err != nil {
		return err
	}
	// isData selects the entries that make up a database, and isOwn all others. A restore may go beside the latter.
	if next.Own, err = listEntries(d.opt.Path, func(name string) bool { return !next.Restore || isOwn(name) }); err != nil {
		return err
	}
	if !next.Restore && len(next.Own) > 0 {
		return fmt.Errorf("initdb needs an empty directory, and %s has the mount or link %s: initialise the cluster on new volumes without it, and add it afterwards",
			d.opt.Path, next.Own[0])
	}
	if err := d.setAside(isData); err != nil { // old WAL on a volume of its own
		return err
	}
	return writeJSON(d.stateFile(initFile), next)
}

// createdBy returns a predicate for the entries that an unfinished initialisation or restore has created.
func (d *Dir) createdBy(mark initMark) func(name string) bool {
	return func(name string) bool {
		return isData(name) || (!mark.Dropped && !slices.Contains(mark.Own, name) && !d.ownLink(name))
	}
}

// setAside moves entries to a new directory beside the data directory, if there are any.
func (d *Dir) setAside(want func(name string) bool) error {
	m, err := d.mover()
	if err != nil {
		return err
	}
	if found, err := m.movable(want); err != nil || len(found) == 0 {
		return err
	}
	aside := d.UnusedSiblingPath("unfinished")
	d.opt.Log.Warn("unfinished data directory moved aside", "path", aside)
	return m.moveOut(aside, want)
}

// removeUnfinished deletes what an unfinished initialisation or restore has made.
func (d *Dir) removeUnfinished(mark initMark) error {
	m, err := d.mover()
	if err != nil {
		return err
	}
	if isLink(d.file(walDir)) { // initdb needs that directory to be empty too
		err = clearDir(d.WALDir())
	}
	return errors.Join(err, m.remove(d.createdBy(mark)))
}

// DropRestore deletes what an unfinished restore has left.
func (d *Dir) DropRestore() error {
	var mark initMark
	if err := readJSON(d.stateFile(initFile), &mark); err != nil {
		return err
	}
	if err := errors.Join(tablespace.RemoveCopies(d.opt.Path), d.removeUnfinished(mark), os.MkdirAll(d.opt.Path, 0o700)); err != nil {
		return err
	}
	mark.Dropped = true
	return writeJSON(d.stateFile(initFile), mark)
}

// isUnrecoveredBackup reports whether the directory holds an unrecovered base backup: no server has finished recovery
// in it.
func (d *Dir) isUnrecoveredBackup() bool {
	if fsinfo.HasEntry(d.file("recovery.signal")) {
		return true
	}
	_, err := os.Lstat(d.file("global/pg_control")) // the last file of a backup
	return errors.Is(err, fs.ErrNotExist)
}

// FailInit records the state after a failed initialisation. None of its processes may still be running.
func (d *Dir) FailInit() error {
	return writeJSON(d.stateFile(initFile), initMark{State: initBegun, Left: d.controlChecksum()})
}

// EndInit records that the initialisation has finished.
func (d *Dir) EndInit(id cluster.SystemID) error {
	if err := durable.Sync(d.scriptFiles()...); err != nil {
		return err
	}
	return writeJSON(d.stateFile(initFile), initMark{State: initDone, SystemID: id})
}

// scriptFiles are those that an init script may have written. Postgres syncs only its own, and the image's entrypoint appends
// the rule for all network clients to pg_hba.conf after initdb has synced that.
func (d *Dir) scriptFiles() (paths []string) {
	_ = fs.WalkDir(os.DirFS(d.opt.Path), ".", func(name string, e fs.DirEntry, _ error) error { // a script could not write an unreadable one
		if e != nil && e.IsDir() && (name == "base" || name == "global" || strings.HasPrefix(name, "pg_")) {
			return fs.SkipDir
		}
		paths = append(paths, d.file(name))
		return nil
	})
	return paths
}

// clearUnfinished removes the remains of an unfinished initialisation. After a failure they are deleted, unless a
// server has run on them since: the official image serves any directory with a PG_VERSION, so they may hold user data.
// After a kill that cannot be known, and they are moved aside.
func (d *Dir) clearUnfinished(mark initMark) error {
	sum := d.controlChecksum()
	switch {
	case mark.Restore && d.isUnrecoveredBackup():
		return d.DropRestore()
	case mark.Left == "" || sum == "":
		return d.setAside(d.createdBy(mark))
	case sum != mark.Left:
		return fmt.Errorf("a server has run on what a failed initialisation left in %s: dump this data with a standalone server if you need it, "+
			"then move it away", d.opt.Path)
	}
	d.opt.Log.Info("deleting the data directory of an unfinished initialisation", "path", d.opt.Path)
	return d.removeUnfinished(mark)
}

// controlChecksum is a checksum of pg_control, which each start of a server changes; empty: not known.
func (d *Dir) controlChecksum() string {
	text, err := os.ReadFile(d.file("global/pg_control"))
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// clearDir deletes the content of a directory, which may itself be a mount point. A missing directory is not an error.
func clearDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}
