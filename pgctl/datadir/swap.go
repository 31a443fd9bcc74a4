// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Swap moves the database out of the data directory, and that of a complete clone into it. It resumes after an
// interruption.
func (d *Dir) Swap(plan Plan) error {
	m, err := d.mover()
	if err == nil {
		err = m.mkdir(d.opt.Path)
	}
	if err == nil && plan.Step == StepSwap {
		plan, err = d.beginSwap(m, plan)
	}
	if err == nil && plan.Step == StepMoveOut {
		if plan.Step, err = StepMoveIn, d.moveOut(m, plan); err == nil {
			err = d.SetPlan(plan)
		}
	}
	if err == nil && plan.Step == StepMoveIn {
		err = moveIn(m, plan)
	}
	if err == nil && !plan.Intact {
		err = d.reclaimOwnFiles(plan)
	}
	if err != nil {
		return fmt.Errorf("swap in the new data directory: %w", err)
	}
	if _, err := wal.ReadControl(d.opt.Path); err != nil {
		return err
	}
	if err := d.moveWALOut(m, plan); err != nil {
		d.opt.Log.Warn("the wal stays in the data directory, and not in POSTGRES_INITDB_WALDIR: fix the cause, and run pgquorum reinit", "err", err)
	}
	// What an unfinished initialisation has left is in the old directory now.
	if unfinished, err := d.InitUnfinished(); err == nil && unfinished {
		if err := durable.Remove(d.stateFile(initFile)); err != nil {
			return err
		}
	}
	return d.SetPlan(Plan{Kind: plan.Kind, Step: StepSwapped, Intact: true, Old: plan.Old, Older: plan.Older, Apart: plan.Apart, Was: plan.Was})
}

// beginSwap decides what moves. Release 0.1.0 swapped by two renames of whole directories, and each of them may have
// happened.
func (d *Dir) beginSwap(m *mover, plan Plan) (Plan, error) {
	if _, err := os.Lstat(plan.Clone); errors.Is(err, fs.ErrNotExist) { // both renames happened
		return plan, nil
	} else if err != nil {
		return plan, err
	}
	unfinished, err := d.InitUnfinished()
	if err != nil {
		return plan, err
	}
	was := d.opt.Path
	if exists(plan.Old) {
		was = plan.Old
	}
	plan.Config = kit.DataMajor(plan.Clone) < kit.DataMajor(was)
	plan.Fill = unfinished || (plan.Garbage && !plan.Intact) || !exists(filepath.Join(was, versionFile))
	if !plan.Intact {
		err = d.reclaimOwnFiles(plan)
	}
	data, e := m.movable(isData)
	if err = errors.Join(err, e); err != nil {
		return plan, err
	}
	plan.Step = StepMoveOut
	if discarded := plan.Garbage && slices.Equal(data, []string{versionFile}); !plan.Config && !unfinished && (len(data) == 0 || discarded) {
		plan.Step = StepMoveIn // there is nothing to keep
	}
	plan.Garbage, plan.Intact = true, true
	return plan, d.SetPlan(plan)
}

// moveOut moves the database to the old directory. PG_VERSION stays until the clone's replaces it: startup finds the
// data directory and its binaries by it.
func (d *Dir) moveOut(m *mover, plan Plan) error {
	var mark initMark
	if err := errors.Join(readJSON(d.stateFile(initFile), &mark), m.mkdir(plan.Old)); err != nil {
		return err
	}
	moves := isData
	if mark.State == initBegun {
		moves = d.createdBy(mark)
	}
	if err := m.shareOwnFiles(plan.Old); err != nil { // the database matters more
		d.opt.Log.Warn("the replaced data directory lacks some of this node's files", "path", plan.Old, "err", err)
	}
	if exists(d.file(versionFile)) {
		if err := durable.Copy(d.file(versionFile), filepath.Join(plan.Old, versionFile)); err != nil {
			return err
		}
	}
	m.changed[plan.Old] = true
	return m.moveOut(plan.Old, func(name string) bool {
		return (moves(name) && name != versionFile) || (plan.Config && isConfig(name) && !isLink(d.file(name)))
	})
}

// maxSharedSize exceeds any configuration or key file. A hard link to a log or a dump would keep its space from being
// freed.
const maxSharedSize = 1 << 20

// shareOwnFiles gives a replaced data directory what a server needs to start there: copies of the configuration files,
// and hard links to the node's other small files.
func (m *mover) shareOwnFiles(old string) error {
	own, err := m.movable(func(name string) bool { return isOwn(name) && !isConfig(name) })
	for _, name := range own {
		err = errors.Join(err, m.hardLinkTree(name, old, maxSharedSize))
	}
	for _, name := range configFiles {
		if _, missing := os.Stat(m.path(name)); missing == nil {
			to := filepath.Join(old, name)
			err = errors.Join(err, durable.Remove(to), durable.Copy(m.path(name), to))
		}
	}
	return err
}

// hardLinkTree hard-links the files of an entry into another directory, skipping those larger than size.
func (m *mover) hardLinkTree(name, dir string, size int64) error {
	return filepath.Walk(m.path(name), func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		to := filepath.Join(dir, name, strings.TrimPrefix(path, m.path(name)))
		if err := m.mkdir(filepath.Dir(to)); err != nil || exists(to) {
			return err
		}
		m.changed[filepath.Dir(to)] = true
		switch {
		case info.IsDir():
			return m.mkdir(to)
		case info.Mode()&fs.ModeSymlink != 0:
			return copyLink(path, to)
		case info.Mode().IsRegular() && info.Size() <= size:
			return os.Link(path, to)
		}
		return nil
	})
}

func moveIn(m *mover, plan Plan) error {
	info, err := os.Stat(plan.Clone)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var replaces conflictFunc
	if plan.Fill {
		replaces = replaceIfEmpty
	}
	if err := m.mergeOwnFiles(plan.Clone, replaces); err != nil {
		return err
	}
	if err := errors.Join(os.Chmod(m.root, info.Mode().Perm()), m.moveIn(plan.Clone)); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(plan.Clone), durable.SyncDir(filepath.Dir(plan.Clone)))
}

// replaceIfEmpty replaces empty files. pg_rewind truncates all files before it fetches any.
func replaceIfEmpty(_ string, incoming, existing fs.FileInfo) bool {
	return incoming.Mode().IsRegular() && existing.Mode().IsRegular() && existing.Size() == 0
}

// reclaimOwnFiles moves the node's own files back from the old directory, where release 0.1.0 left them, replacing the
// source's. Configuration files in place stay unless the node had a link there: the server may have run with them, and
// they may have been edited since.
func (d *Dir) reclaimOwnFiles(plan Plan) error {
	original := plan.Old
	if len(plan.Older) > 0 {
		original = plan.Older[0]
	}
	if original == "" {
		return nil
	}
	m, err := d.mover()
	if err != nil {
		return err
	}
	err = m.mergeOwnFiles(original, func(name string, incoming, _ fs.FileInfo) bool {
		// An empty file or directory may be what was under a mount, or what a rewind has left.
		return incoming.Mode()&fs.ModeSymlink != 0 || (!isConfig(name) && incoming.Mode().IsRegular() && incoming.Size() > 0)
	})
	if err != nil || !exists(filepath.Join(original, versionFile)) {
		return err
	}
	names, err := listEntries(d.opt.Path, func(name string) bool { return isOwn(name) && !exists(filepath.Join(original, name)) })
	return errors.Join(err, m.walkMovable(m.root, names, func(name string) error { return m.hardLinkTree(name, original, maxSharedSize) }), m.sync())
}
