// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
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
	StepRecover Step = "recover"  // rewind: the directory is still whole
	StepRewind  Step = "rewind"   // pg_rewind is running: the directory is garbage until it is done
	StepBackup  Step = "backup"   // clone: the copy is being made, beside the data directory
	StepSwap    Step = "swap"     // the copy is complete
	StepMoveOut Step = "move-out" // the database goes into the old directory
	StepMoveIn  Step = "move-in"  // the copy's takes its place
	StepSwapped Step = "swapped"  // the old directory stays until the copy streams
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

	// Intact: the node's own files are in the data directory, and whole. Release 0.1.0 let pg_rewind write them, and moved them to Old.
	Intact bool `json:"intact,omitempty"`
	// Fill: they are new or damaged, so the copy supplies what is missing or empty in their directories too.
	Fill bool `json:"fill,omitempty"`
	// Config: the configuration files come with the copy. Those in place are for a newer major version.
	Config bool `json:"config,omitempty"`
	// Discard: the database is being deleted, to make space for the copy.
	Discard bool `json:"discard,omitempty"`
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
	if err == nil && plan.Garbage {
		err = errors.Join(d.EndRewind(false), d.unhideAutoFile())
	}
	if err == nil && plan.Kind != "" {
		err = d.recover(plan)
	}
	if err == nil {
		plan, err = d.Plan()
	}
	if err == nil && plan.Step == StepSwapped && !plan.Intact { // ConfirmStreaming would delete the node's files
		if plan.Intact, err = true, d.reclaim(plan); err == nil {
			err = d.SetPlan(plan)
		}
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
	case StepSwap, StepMoveOut, StepMoveIn:
		return d.Swap(plan)
	case StepSwapped:
		return nil
	}
	return fmt.Errorf("unknown step %q", plan.Step)
}

// FinishSwap completes a swap that has failed half way, and returns the plan after that. No other plan may take its place: the
// database is in two directories.
func (d *Dir) FinishSwap() (Plan, error) {
	plan, err := d.Plan()
	if err != nil || plan.Step != StepMoveOut && plan.Step != StepMoveIn {
		return plan, err
	}
	if err := d.recover(plan); err != nil {
		return plan, err
	}
	return d.Plan()
}

// DropClone removes half a clone. The data directory in place does not change, and the plan says again what it is.
func (d *Dir) DropClone(plan Plan) error {
	if plan.Discard {
		m, err := d.mover()
		if err == nil {
			err = m.remove(func(name string) bool { return isData(name) && name != versionFile })
		}
		if err != nil {
			return fmt.Errorf("delete the old data: %w", err)
		}
	}
	for _, dir := range append([]string{plan.Clone}, plan.Tablespaces...) {
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("remove half a clone: %w", err)
		}
	}
	switch {
	case plan.Garbage:
		return d.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true, Intact: plan.Intact, Older: plan.Older})
	case len(plan.Older) > 0:
		return d.SetPlan(Plan{Kind: PlanClone, Step: StepSwapped, Intact: plan.Intact, Older: plan.Older})
	}
	return d.SetPlan(Plan{})
}

// Discard deletes a database without tablespaces, to make room for the clone of plan. After a crash, Recover deletes the rest. The plan must
// call it garbage.
func (d *Dir) Discard(plan Plan) error {
	plan.Discard = true
	if err := d.SetPlan(plan); err != nil {
		return err
	}
	return d.DropClone(plan)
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
