// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// pg_rewind makes its whole target match the source, and writes files in place. Run on the data directory, it would
// overwrite or delete this node's configuration, keys and mounted files. So its target is a subdirectory that contains
// only the database, which BeginRewind moves there and EndRewind moves back (PROTOCOL 8.10.a).
//
// No server may start in between. The caller ensures that across a crash, by setting Garbage in the plan, its journal.

// CheckRewind returns an error if pg_rewind would still reach a mount. It changes nothing.
func (d *Dir) CheckRewind() error {
	m, err := d.mover()
	if err != nil || !m.walIsExternal() {
		return err
	}
	inside, err := d.mounts(d.WALDir())
	for _, name := range inside {
		if !holdsData(filepath.Join(walDir, name)) {
			return fmt.Errorf("pg_rewind would delete what is mounted at %s: only a clone can leave it alone", filepath.Join(d.WALDir(), name))
		}
	}
	return err
}

// walIsExternal reports whether pg_wal is a mount or a link. The target then gets a link to it, which pg_rewind
// follows.
func (m *mover) walIsExternal() bool { return m.mounted(walDir) || isLink(m.path(walDir)) }

// BeginRewind moves the database into pg_rewind's target directory, and returns its path. The plan must have Garbage
// set until EndRewind succeeds. Call EndRewind after an error too.
func (d *Dir) BeginRewind() (string, error) {
	target := d.file(rewindDir)
	m, err := d.mover()
	if err == nil {
		err = m.mkdir(target)
	}
	if err == nil { // the original stays: it selects the pg_rewind to run
		err = durable.Copy(d.file(versionFile), filepath.Join(target, versionFile))
	}
	if err == nil && m.walIsExternal() {
		err = os.Symlink(d.file(walDir), filepath.Join(target, walDir))
	}
	if err == nil {
		err = m.moveOut(target, func(name string) bool {
			isLinkedWAL := name == walDir && m.walIsExternal()
			stays := name == rewindDir || name == versionFile || isLinkedWAL
			return isData(name) && !stays
		})
	}
	if err != nil {
		return "", fmt.Errorf("move the database into pg_rewind's target: %w", err)
	}
	return target, nil
}

// EndRewind moves the database back. If pg_rewind succeeded, the node also gets the source's other files that it lacks.
func (d *Dir) EndRewind(done bool) error {
	target := d.file(rewindDir)
	if !fsinfo.HasEntry(target) {
		return nil
	}
	m, err := d.mover()
	// The copy of PG_VERSION and the link to the WAL only stood in for originals that never moved, and must not replace
	// them.
	if err == nil {
		err = durable.Remove(filepath.Join(target, versionFile))
	}
	if link := filepath.Join(target, walDir); err == nil && isLink(link) {
		err = durable.Remove(link)
	}
	if err == nil && done {
		err = m.mergeOwnFiles(target, nil)
	}
	if err == nil {
		err = m.moveIn(target)
	}
	if err == nil {
		err = errors.Join(os.RemoveAll(target), durable.SyncDir(d.opt.Path))
	}
	if err != nil {
		return fmt.Errorf("move the database back from pg_rewind's target: %w", err)
	}
	return nil
}
