// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// PlanKind says how a data directory is being replaced.
type PlanKind string

// The kinds of plan.
const (
	PlanRewind PlanKind = "rewind"
	PlanClone  PlanKind = "clone"
)

// Step is how far a plan has come. It is on disk before the step begins.
type Step string

// The steps.
const (
	StepRecover Step = "recover" // rewind: the directory is still whole
	StepRewind  Step = "rewind"  // pg_rewind is running: the directory is garbage until it is done
	StepBackup  Step = "backup"  // clone: the copy is being made, beside the data directory
	StepSwap    Step = "swap"    // the copy is complete; two renames put it in place
	StepSwapped Step = "swapped" // the old directory stays until the copy streams
)

// Plan is the content of plan.json. The zero Plan means that nothing is being replaced.
type Plan struct {
	Kind PlanKind `json:"kind,omitempty"`
	Step Step     `json:"step,omitempty"`
	// Garbage: an interrupted plan has left the data directory incomplete. It must be replaced and never started.
	Garbage bool   `json:"garbage,omitempty"`
	Clone   string `json:"clone,omitempty"` // the copy being made
	Old     string `json:"old,omitempty"`   // where the old directory goes
	// Older are directories that were replaced by clones which never streamed.
	Older []string `json:"older,omitempty"`
	// Tablespaces are the directories of the copy's tablespaces, which are outside it.
	Tablespaces []string `json:"tablespaces,omitempty"`

	// Apart: the old directory is no copy that went bad. It becomes the other one, which Was describes; without that it is deleted at once.
	Apart bool              `json:"apart,omitempty"`
	Was   *cluster.Upgraded `json:"was,omitempty"`
}

// PlanFile is the name of the plan in the state directory.
const PlanFile = "plan.json"

// ReadPlan reads the plan in a state directory.
func ReadPlan(state string) (plan Plan, err error) {
	return plan, readJSON(filepath.Join(state, PlanFile), &plan)
}

// Plan reads the plan.
func (d *Dir) Plan() (Plan, error) { return ReadPlan(d.opt.State) }

// SetPlan writes the plan durably, or removes it if it is zero.
func (d *Dir) SetPlan(plan Plan) error {
	if plan.Kind == "" {
		return durable.Remove(d.stateFile(PlanFile))
	}
	return writeJSON(d.stateFile(PlanFile), plan)
}

// Recover continues with what the last run of this program has left. It completes a swap, removes half a clone or ballast
// file, and marks a directory whose rewind did not end as garbage. Call it at the start, before anything else.
func (d *Dir) Recover() error {
	plan, err := d.Plan()
	if err == nil && plan.Kind != "" {
		err = d.recover(plan)
	}
	if err != nil {
		return fmt.Errorf("recover plan: %w", err)
	}
	d.MakeSpare()
	return errors.Join(d.DropHeldWAL(), durable.Remove(durable.Unfinished(d.ballastFile())))
}

func (d *Dir) recover(plan Plan) error {
	if plan.Apart {
		return d.swapApart(plan)
	}
	switch plan.Step {
	case StepRecover:
		return d.SetPlan(Plan{})
	case StepRewind:
		if plan.Garbage { // the disk may be full
			return nil
		}
		plan.Garbage = true
		return d.SetPlan(plan)
	case StepBackup:
		return d.DropClone(plan)
	case StepSwap:
		return d.Swap(plan)
	case StepSwapped:
		return nil
	}
	return fmt.Errorf("unknown step %q", plan.Step)
}

// DropClone removes half a clone. The data directory in place does not change, and the plan says again what it is.
func (d *Dir) DropClone(plan Plan) error {
	for _, dir := range append([]string{plan.Clone}, plan.Tablespaces...) {
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("remove half a clone: %w", err)
		}
	}
	switch {
	case plan.Garbage:
		return d.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true, Older: plan.Older})
	case len(plan.Older) > 0:
		return d.SetPlan(Plan{Kind: PlanClone, Step: StepSwapped, Older: plan.Older})
	}
	return d.SetPlan(Plan{})
}

// Discard deletes a data directory without tablespaces, to make room for the clone of plan. It takes the name of that clone first, so that after a crash the
// rest of it is removed as half a clone is. The plan must call it garbage.
func (d *Dir) Discard(plan Plan) error {
	if err := d.SetPlan(plan); err != nil {
		return err
	}
	if err := durable.Rename(d.opt.Path, plan.Clone); err != nil {
		return err
	}
	return errors.Join(os.Mkdir(d.opt.Path, 0o700), d.DropClone(plan))
}

// Swap puts a complete clone in place. Each of its two renames may have happened already.
func (d *Dir) Swap(plan Plan) error {
	_, err := os.Lstat(plan.Clone)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil {
		empty, err := d.Empty()
		if err == nil && empty { // the first rename has happened, and a start has created an empty directory since
			err = durable.Remove(d.opt.Path)
		} else if err == nil {
			err = durable.Rename(d.opt.Path, plan.Old)
		}
		if err != nil {
			return err
		}
		if err := durable.Rename(plan.Clone, d.opt.Path); err != nil {
			return err
		}
	}
	if _, err := wal.ReadControl(d.opt.Path); err != nil {
		return err
	}
	plan.Step, plan.Garbage, plan.Clone, plan.Tablespaces = StepSwapped, false, "", nil
	if err := d.SetPlan(plan); err != nil {
		return err
	}
	// What an unfinished initialisation has left is in the old directory now.
	if unfinished, err := d.InitUnfinished(); err == nil && unfinished {
		return durable.Remove(d.stateFile(initFile))
	}
	return nil
}

// keptFile lists the replaced data directories that are kept for people, the newest first. Only directories in this list or in
// the plan are ever removed: one that somebody has moved aside by hand is his.
const keptFile = "kept.json"

// ConfirmStreaming says that the new data directory streams. So there is a good copy, and of the old directories only those
// that are to be kept have to stay.
func (d *Dir) ConfirmStreaming() error {
	plan, err := d.Plan()
	if err != nil || plan.Step != StepSwapped {
		return err
	}
	if plan.Apart {
		return d.swapApart(plan)
	}
	n := d.opt.KeepOld
	if n > 0 && len(plan.Older) > 0 { // the first is the original, and the last may have been a primary: either may have rows of its own
		n++
	}
	if err := d.keep(append([]string{plan.Old}, plan.Older...), n); err != nil {
		return err
	}
	return d.SetPlan(Plan{})
}

// MakeRoom removes the old directories now that would go once the next clone streams.
func (d *Dir) MakeRoom() error { return d.keep(nil, max(0, d.opt.KeepOld-1)) }

// keep adds directories to those that are kept, and removes all but the newest n of them.
func (d *Dir) keep(newest []string, n int) error {
	var kept, stay []string
	if err := readJSON(d.stateFile(keptFile), &kept); err != nil {
		return err
	}
	for _, dir := range append(newest, kept...) {
		if dir == "" || slices.Contains(stay, dir) {
			continue
		}
		if empty, err := isEmpty(dir); err != nil {
			return err
		} else if !empty && len(stay) < n {
			stay = append(stay, dir)
			continue
		} else if !empty {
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
