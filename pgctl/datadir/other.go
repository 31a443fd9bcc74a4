// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
)

// otherFile says which complete data directory lies beside the one in use (PROTOCOL 20.7): upgraded data, until an epoch begins with them,
// or those from before an upgrade.
const otherFile = "other.json"

// Other is that data directory.
type Other struct {
	Path string `json:"path"`
	cluster.Upgraded
}

// Other reads which one it is. Without a Path there is none.
func (d *Dir) Other() (o Other, err error) {
	if err := readJSON(d.stateFile(otherFile), &o); err != nil || o.Path == "" {
		return Other{}, err
	}
	if empty, err := isEmpty(o.Path); err != nil || empty {
		return Other{}, err
	}
	return o, nil
}

// SetOther remembers a complete data directory. What is known of another one is forgotten, and the caller has deleted it.
func (d *Dir) SetOther(o Other) error { return writeJSON(d.stateFile(otherFile), o) }

// DropOther deletes that data directory.
func (d *Dir) DropOther() error {
	o, err := d.Other()
	if err != nil {
		return err
	}
	if err := d.destroy(o.Path); err != nil {
		return err
	}
	return durable.Remove(d.stateFile(otherFile))
}

// destroy deletes a data directory. First goes what makes it usable: it may share files with the one in use.
func (d *Dir) destroy(path string) error {
	if path == "" || path == d.opt.Path {
		return nil
	}
	if err := durable.Remove(filepath.Join(path, "global", "pg_control")); err != nil {
		return fmt.Errorf("delete a data directory: %w", err)
	}
	if err := os.RemoveAll(path); err != nil {
		return fmt.Errorf("delete a data directory: %w", err)
	}
	return nil
}

// Replace puts another complete directory in the place of the one in use. keep describes the latter if it has to stay as the other one;
// nil: it is deleted.
func (d *Dir) Replace(with string, keep *cluster.Upgraded) error {
	return d.SwapFor(Plan{Kind: PlanClone, Clone: with, Intact: true}, keep)
}

// SwapFor puts the complete copy of a plan in the place of the directory in use, as Replace does.
func (d *Dir) SwapFor(plan Plan, keep *cluster.Upgraded) error {
	plan.Step, plan.Apart, plan.Was = StepSwap, true, keep
	plan.Old = d.FreeName("way-back")       // not "old": people are told that they may delete those
	if err := d.SetPlan(plan); err != nil { // from here on, a restart goes on with it
		return err
	}
	return d.swapApart(plan)
}

// swapApart may have been cut off anywhere before.
func (d *Dir) swapApart(plan Plan) error {
	err := durable.Remove(d.stateFile(otherFile))
	if plan.Was != nil {
		err = d.SetOther(Other{Path: plan.Old, Upgraded: *plan.Was})
	}
	if err == nil {
		err = d.Swap(plan)
	}
	if err != nil {
		return err
	}
	if plan.Was == nil {
		err = d.destroy(plan.Old)
	}
	return errors.Join(err, d.SetPlan(Plan{}))
}
