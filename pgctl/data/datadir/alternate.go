// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// An upgrade or a restore leaves two complete data directories on a node. The one that is not in use is the "alternate":
// first the new data, until the cluster begins with it, and then the old data, until the operator gives up the rollback.

// AlternateFile records the complete data directory that lies beside the one in use (PROTOCOL 20.7): the upgraded one
// until an epoch begins on it, or the one kept for a rollback.
const AlternateFile = "other.json"

// Alternate is a complete data directory beside the one in use.
type Alternate struct {
	Path string `json:"path"`
	cluster.Upgraded
	Files int `json:"files,omitempty"` // of the database, when it was set aside; zero: not counted
}

// databaseFiles match the files whose absence neither the control file nor the WAL shows. A tablespace's location may also
// hold the files of another major version, which are in use.
func databaseFiles(major int) []string {
	return []string{"global/*", "base/[0-9]*/*", "pg_xact/*", "pg_multixact/*/*", fmt.Sprintf("pg_tblspc/*/PG_%d_*/[0-9]*/*", major)}
}

func (o Alternate) countFiles() (n int) {
	for _, pattern := range databaseFiles(o.Major) {
		names, _ := fs.Glob(os.DirFS(o.Path), pattern) // it fails only for a bad pattern
		n += len(names)
	}
	return n
}

// CheckFiles returns an error if files of the database were deleted since it was set aside.
func (o Alternate) CheckFiles() error {
	if n := o.countFiles(); n < o.Files {
		return fmt.Errorf("%s has only %d of its %d files", o.Path, n, o.Files)
	}
	return nil
}

// Alternate returns the alternate data directory. Its Path is empty if there is none.
func (d *Dir) Alternate() (o Alternate, err error) {
	if err := readJSON(d.stateFile(AlternateFile), &o); err != nil || o.Path == "" {
		return Alternate{}, err
	}
	if empty, err := isEmpty(o.Path); err != nil || empty {
		return Alternate{}, err
	}
	return o, nil
}

// SetAlternate records the alternate data directory. The caller has deleted the previous one.
func (d *Dir) SetAlternate(o Alternate) error { return writeJSON(d.stateFile(AlternateFile), o) }

// DropAlternate deletes the alternate data directory.
func (d *Dir) DropAlternate() error {
	o, err := d.Alternate()
	if err != nil {
		return err
	}
	if err := d.Destroy(o.Path); err != nil {
		return err
	}
	return durable.Remove(d.stateFile(AlternateFile))
}

// Destroy deletes a data directory with its tablespaces. pg_control is deleted first, so that no server starts on it: it may share hard
// links with the one in use.
func (d *Dir) Destroy(path string) error {
	if path == "" || path == d.opt.Path {
		return nil
	}
	if err := durable.Remove(filepath.Join(path, "global", "pg_control")); err != nil {
		return fmt.Errorf("delete a data directory: %w", err)
	}
	if err := d.opt.Spaces.Remove(path); err != nil {
		return err
	}
	if err := os.RemoveAll(path); err != nil {
		return fmt.Errorf("delete a data directory: %w", err)
	}
	return nil
}

// Replace swaps in another complete data directory. If keep is set, it describes the current one, which becomes the
// alternate; otherwise the current one is deleted.
func (d *Dir) Replace(with string, keep *cluster.Upgraded) error {
	return d.SwapFor(Plan{Kind: PlanClone, Clone: with, Intact: true}, keep)
}

// SwapFor puts the complete copy of a plan in the place of the directory in use, as Replace does.
func (d *Dir) SwapFor(plan Plan, keep *cluster.Upgraded) error {
	// The plan is the journal of the swap (plan.go). Apart marks the replaced directory as healthy, and Was describes
	// it if it is to become the alternate. Clone is the incoming directory, and Old is where the replaced one goes.
	plan.Step, plan.Apart, plan.Was = StepSwap, true, keep
	plan.Old = d.UnusedSiblingPath("way-back") // not "old": operators are told that they may delete those
	// From here on, a restart resumes the swap.
	if err := d.SetPlan(plan); err != nil {
		return err
	}
	return d.swapAlternate(plan)
}

// swapAlternate swaps, and records or deletes the replaced directory. It resumes after an interruption at any point.
func (d *Dir) swapAlternate(plan Plan) error {
	err := durable.Remove(d.stateFile(AlternateFile))
	if plan.Was != nil {
		err = d.SetAlternate(Alternate{Path: plan.Old, Upgraded: *plan.Was})
	}
	if err == nil {
		err = d.Swap(plan)
	}
	if err != nil {
		return err
	}
	if plan.Was == nil {
		err = d.Destroy(plan.Old)
	} else {
		kept := Alternate{Path: plan.Old, Upgraded: *plan.Was}
		kept.Files = kept.countFiles() // only now are all files there
		err = d.SetAlternate(kept)
	}
	return errors.Join(err, d.SetPlan(Plan{}))
}
