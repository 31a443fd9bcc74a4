// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// A clone moves the old database into a directory beside the data directory. That may have rows which no other node
// has, and the clone has yet to prove that it works. So nothing is deleted until the clone streams from its upstream,
// and even then the newest Options.KeepOld of these "replaced" directories stay (PROTOCOL 8.5).
//
// Until then they are listed in the plan, which is the journal of the clone (plan.go).

// keptFile lists the replaced data directories that are kept for operators, newest first. Only directories in this list
// or in the plan are ever removed, never one that an operator has moved aside.
const keptFile = "kept.json"

// ConfirmStreaming records that the new data directory streams. A good copy now exists, so the replaced directories
// beyond KeepOld are deleted.
func (d *Dir) ConfirmStreaming() error {
	plan, err := d.Plan()
	if err != nil || plan.Step != StepSwapped {
		return err
	}
	if plan.Apart { // an upgrade or a restore, whose old data is either the rollback copy or deleted at once
		return d.swapAlternate(plan)
	}
	n := d.opt.KeepOld
	// After several clones in a row, one more is kept. The first directory is the original, and the last may have been
	// a primary's: either may have rows that are nowhere else.
	if n > 0 && len(plan.Older) > 0 {
		n++
	}
	if err := d.retainReplaced(append([]string{plan.Old}, plan.Older...), n); err != nil {
		return err
	}
	return d.SetPlan(Plan{})
}

// PruneReplaced removes now the replaced directories that would be deleted once the next clone streams.
func (d *Dir) PruneReplaced() error { return d.retainReplaced(nil, max(0, d.opt.KeepOld-1)) }

// retainReplaced adds directories to those that are kept, and removes all but the newest n of them.
func (d *Dir) retainReplaced(newest []string, n int) error {
	var kept, stay []string
	if err := readJSON(d.stateFile(keptFile), &kept); err != nil {
		return err
	}
	for _, dir := range append(newest, kept...) {
		if dir == "" || slices.Contains(stay, dir) {
			continue
		}
		empty, err := isEmpty(dir)
		if err != nil {
			return err
		}
		if !empty && len(stay) < n {
			stay = append(stay, dir)
			continue
		}
		if !empty {
			d.opt.Log.Info("replaced data directory is deleted", "path", dir)
		}
		if err := errors.Join(d.opt.Spaces.Remove(dir), os.RemoveAll(dir)); err != nil {
			return fmt.Errorf("remove old data directory: %w", err)
		}
	}
	if slices.Equal(stay, kept) {
		return nil
	}
	if len(stay) == 0 {
		return durable.Remove(d.stateFile(keptFile))
	}
	d.opt.Log.Info("replaced data directory is kept", "path", stay[0], "count", len(stay))
	return writeJSON(d.stateFile(keptFile), stay)
}
