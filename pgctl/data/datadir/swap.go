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

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A swap puts a complete clone in the place of the old database. The data directory may be a mount point and contain
// mounts, so it cannot be renamed. The database therefore moves entry by entry: first out into plan.Old, and then in from
// plan.Clone. Meanwhile the plan says that the directory is garbage, and every step can be repeated after a crash.
//
// The node's own files, such as its configuration, stay where they are.
//
// The plan is the journal on disk that names the present step. Its flag Intact says that the node's own files are in
// place and undamaged, Fill that the clone also supplies those that are missing or empty, and Config that the clone's
// configuration replaces the node's, which is for a newer major version. A mover does the renames around the mount
// points, and remembers in changed which directories it has yet to sync.

// Swap moves the database out of the data directory, and that of a complete clone into it. It resumes after an
// interruption.
func (d *Dir) Swap(plan Plan) error {
	m, err := d.mover()
	if err == nil {
		plan, err = d.exchange(m, plan)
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
	// The plan keeps what decides the fate of the replaced data: Older are the directories that earlier clones have
	// replaced, and Apart and Was describe an old directory that is healthy, as after an upgrade.
	return d.SetPlan(Plan{Kind: plan.Kind, Step: StepSwapped, Intact: true, Old: plan.Old, Older: plan.Older, Apart: plan.Apart, Was: plan.Was})
}

// exchange takes the steps of a swap, from the plan's on, and returns the plan as they have left it.
func (d *Dir) exchange(m *mover, plan Plan) (_ Plan, err error) {
	if err := m.mkdir(d.opt.Path); err != nil {
		return plan, err
	}
	if plan.Step == StepSwap {
		plan, err = d.beginSwap(m, plan)
		if err != nil {
			return plan, err
		}
	}
	if plan.Step == StepMoveOut {
		if err := d.moveOut(m, plan); err != nil {
			return plan, err
		}
		// This must be durable first. A repeated move-out would take the clone's files for the old ones.
		plan.Step = StepMoveIn
		if err := d.SetPlan(plan); err != nil {
			return plan, err
		}
	}
	if plan.Step == StepMoveIn {
		if err := moveIn(m, plan); err != nil {
			return plan, err
		}
	}
	if !plan.Intact {
		return plan, d.reclaimOwnFiles(plan)
	}
	return plan, nil
}

// beginSwap decides what moves. Release 0.1.0 swapped by two renames of whole directories, and each of them may have
// happened.
func (d *Dir) beginSwap(m *mover, plan Plan) (Plan, error) {
	_, err := os.Lstat(plan.Clone)
	if errors.Is(err, fs.ErrNotExist) { // both renames happened
		return plan, nil
	}
	if err != nil {
		return plan, err
	}
	unfinished, err := d.InitUnfinished()
	if err != nil {
		return plan, err
	}
	oldData := d.opt.Path
	if fsinfo.HasEntry(plan.Old) { // the first rename happened
		oldData = plan.Old
	}
	plan.Config = kit.DataMajor(plan.Clone) < kit.DataMajor(oldData)
	ownFilesAreDamaged := plan.Garbage && !plan.Intact
	hadNoDatabase := unfinished || !fsinfo.HasEntry(filepath.Join(oldData, versionFile))
	plan.Fill = ownFilesAreDamaged || hadNoDatabase
	if !plan.Intact {
		err = d.reclaimOwnFiles(plan)
	}
	data, listErr := m.movable(isData)
	if err := errors.Join(err, listErr); err != nil {
		return plan, err
	}

	// A database that was deleted to make room for the clone has left only PG_VERSION.
	wasDiscarded := plan.Garbage && slices.Equal(data, []string{versionFile})
	hasDatabase := len(data) > 0 && !wasDiscarded
	plan.Step = StepMoveIn
	if hasDatabase || plan.Config || unfinished { // there is something to keep
		plan.Step = StepMoveOut
	}
	plan.Garbage, plan.Intact = true, true
	return plan, d.SetPlan(plan)
}

// moveOut moves the database to the old directory. PG_VERSION stays until the clone's replaces it: startup finds the
// data directory and its binaries by it.
func (d *Dir) moveOut(m *mover, plan Plan) error {
	// The mark records whether the first initialisation has finished.
	var mark initMark
	if err := errors.Join(readJSON(d.stateFile(initFile), &mark), m.mkdir(plan.Old)); err != nil {
		return err
	}
	moves := isData
	if mark.State == initBegun { // an interrupted initialisation has also written configuration files
		moves = d.createdBy(mark)
	}
	if err := m.shareOwnFiles(plan.Old); err != nil { // the database matters more
		d.opt.Log.Warn("the replaced data directory lacks some of this node's files", "path", plan.Old, "err", err)
	}
	if fsinfo.HasEntry(d.file(versionFile)) {
		if err := durable.Copy(d.file(versionFile), filepath.Join(plan.Old, versionFile)); err != nil {
			return err
		}
	}
	m.changed[plan.Old] = true
	return m.moveOut(plan.Old, func(name string) bool {
		isReplacedConfig := plan.Config && isConfig(name) && !isLink(d.file(name))
		return isReplacedConfig || (moves(name) && name != versionFile)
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
		if err := m.mkdir(filepath.Dir(to)); err != nil || fsinfo.HasEntry(to) {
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

// moveIn moves the clone's database into the data directory, with those of its other files that this node lacks.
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
		hasContent := incoming.Mode().IsRegular() && incoming.Size() > 0
		wasLink := incoming.Mode()&fs.ModeSymlink != 0
		return wasLink || (hasContent && !isConfig(name))
	})
	if err != nil || !fsinfo.HasEntry(filepath.Join(original, versionFile)) {
		return err
	}
	// A server must still be able to start in the old directory, so that gets links to what was just taken from it.
	names, err := listEntries(d.opt.Path, func(name string) bool { return isOwn(name) && !fsinfo.HasEntry(filepath.Join(original, name)) })
	linkBack := func(name string) error { return m.hardLinkTree(name, original, maxSharedSize) }
	return errors.Join(err, m.walkMovable(m.root, names, linkBack), m.sync())
}
