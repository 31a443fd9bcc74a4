// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// A database that replaces this node's gets its WAL into Options.WALDir, as initdb's does. Each pg_wal is complete at every
// moment: it is copied, and then exchanged with a link or for one (PROTOCOL 8.10.e).
//
// A clone arrives with its WAL inside, while WALDir may still hold that of the replaced database, which is in plan.Old:
//
//  1. Claim WALDir with a file that names this node. Only a claimed directory is ever cleared.
//  2. Copy the old WAL into the replaced database, and exchange that copy for its link.
//  3. Clear WALDir, copy the clone's WAL there, and exchange the clone's pg_wal for a link.
//  4. Remove the claim, and what the exchanges have left.
//
// The plan is the journal of the replacement. otherWAL is the name, beside pg_wal, of the copy or link that is about to
// be exchanged with it, and afterwards of what that has replaced.

// walClaimFile is in WALDir while its content changes, and names the node. Nodes may wrongly share that directory.
const walClaimFile = "pgquorum.moving"

// moveWALOut moves pg_wal to WALDir. It resumes after an interruption. After an error the database is whole.
func (d *Dir) moveWALOut(m *mover, plan Plan) error {
	to := d.opt.WALDir
	if to == "" || m.mounted(walDir) {
		return nil
	}
	err := d.copyAndLinkWAL(plan)
	// If neither database uses WALDir, it holds only what a failed copy has left.
	if d.claimsWALDir() && !d.linksToWALDir(d.opt.Path) && !d.linksToWALDir(plan.Old) {
		err = errors.Join(err, d.clearWALDir())
	}
	if d.claimsWALDir() {
		err = errors.Join(err, durable.Remove(filepath.Join(to, walClaimFile)))
	}
	return errors.Join(err, os.RemoveAll(d.file(otherWAL)), os.RemoveAll(filepath.Join(plan.Old, otherWAL)))
}

func (d *Dir) copyAndLinkWAL(plan Plan) error {
	if isLink(d.file(walDir)) {
		return nil
	}
	if err := d.claimWALDir(plan.Old); err != nil {
		return err
	}
	if d.linksToWALDir(plan.Old) {
		if err := d.releaseWALDir(plan); err != nil {
			return err
		}
	}
	if err := errors.Join(d.clearWALDir(), os.RemoveAll(d.file(otherWAL))); err != nil {
		return err
	}
	if err := copyTree(d.file(walDir), d.opt.WALDir); err != nil {
		return err
	}
	if err := os.Symlink(d.opt.WALDir, d.file(otherWAL)); err != nil {
		return err
	}
	return exchangeWAL(d.opt.Path)
}

// releaseWALDir gives the replaced database its WAL, unless that database is about to be deleted.
func (d *Dir) releaseWALDir(plan Plan) error {
	// Apart without Was is the plan's way to say that the replaced database is not kept.
	if plan.Apart && plan.Was == nil {
		return durable.Remove(filepath.Join(plan.Old, walDir))
	}
	inside := filepath.Join(plan.Old, otherWAL)
	if err := os.RemoveAll(inside); err != nil {
		return err
	}
	if err := copyTree(d.opt.WALDir, inside); err != nil {
		return err
	}
	return exchangeWAL(plan.Old)
}

// exchangeWAL swaps the entries pg_wal and otherWAL in one atomic step, so that no crash leaves a database without its
// WAL.
func exchangeWAL(dataDir string) error {
	if err := unix.Renameat2(unix.AT_FDCWD, filepath.Join(dataDir, otherWAL), unix.AT_FDCWD, filepath.Join(dataDir, walDir), unix.RENAME_EXCHANGE); err != nil {
		return fmt.Errorf("replace pg_wal in %s: %w", dataDir, err)
	}
	return durable.SyncDir(dataDir)
}

// claimWALDir marks WALDir as this node's, if it is empty or holds the WAL of a data directory of ours.
func (d *Dir) claimWALDir(dataDir string) error {
	to := d.opt.WALDir
	if to == "" || d.claimsWALDir() {
		return nil
	}
	claim := filepath.Join(to, walClaimFile)
	if err := durable.Mkdir(to, 0o700); err != nil {
		return err
	}
	if err := os.Symlink(d.opt.Node, claim); err != nil { // one step, which fails if another node was first
		return err
	}
	names, err := listEntries(to, isWALEntry)
	if err == nil && len(names) > 0 && !d.linksToWALDir(dataDir) {
		err = fmt.Errorf("%s is not empty: it has %s, of an earlier volume or of another node", to, names[0])
	}
	if err != nil {
		return errors.Join(err, durable.Remove(claim))
	}
	return durable.SyncDir(to)
}

func (d *Dir) claimsWALDir() bool {
	node, err := os.Readlink(filepath.Join(d.opt.WALDir, walClaimFile))
	return err == nil && node == d.opt.Node
}

func (d *Dir) linksToWALDir(dataDir string) bool {
	linked, err := os.Stat(filepath.Join(dataDir, walDir))
	want, wantErr := os.Stat(d.opt.WALDir)
	return err == nil && wantErr == nil && os.SameFile(linked, want)
}

func isWALEntry(name string) bool { return name != walClaimFile && name != "lost+found" }

func (d *Dir) clearWALDir() error {
	names, err := listEntries(d.opt.WALDir, isWALEntry)
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.opt.WALDir, name)))
	}
	return errors.Join(err, durable.SyncDir(d.opt.WALDir))
}

// copyTree copies a WAL directory durably.
func copyTree(from, to string) error {
	entries, err := os.ReadDir(from)
	err = errors.Join(err, durable.Mkdir(to, 0o700))
	for _, e := range entries {
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		switch {
		case err != nil || !isWALEntry(e.Name()):
		case e.IsDir():
			err = copyTree(source, target)
		default:
			err = durable.Copy(source, target)
		}
	}
	return errors.Join(err, durable.SyncDir(to))
}
