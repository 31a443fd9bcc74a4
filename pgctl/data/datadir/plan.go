// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// The plan is the journal of a rewind or a clone. A step is recorded durably before it begins, so after a crash the plan
// tells what may have happened, and Recover either finishes that or undoes it:
//
//	rewind  recover   the data is still good: forget the plan
//	        rewind    the data is garbage: leave it for a clone to replace
//	clone   backup    the copy is incomplete: delete it
//	        swap, move-out, move-in
//	                  the copy is complete, and the old data may be in two places: finish the swap
//	        swapped   nothing to do until the copy streams
//
// The node's "own files" are all entries of the data directory that are not the database, such as its configuration.
// Volumes of every release have such plans, so the meaning of a field never changes.

// PlanKind is how a data directory is being replaced.
type PlanKind string

// The kinds of plan.
const (
	PlanRewind PlanKind = "rewind"
	PlanClone  PlanKind = "clone"
)

// Step is the progress of a plan. It is durable before the step begins.
type Step string

// The steps.
const (
	StepRecover Step = "recover"  // rewind: the directory is still intact
	StepRewind  Step = "rewind"   // pg_rewind is running: the directory is garbage until it is done
	StepBackup  Step = "backup"   // clone: the copy is being made, beside the data directory
	StepSwap    Step = "swap"     // the copy is complete
	StepMoveOut Step = "move-out" // the database goes into the old directory
	StepMoveIn  Step = "move-in"  // the clone's database takes its place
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
	// Older are directories replaced by earlier clones that never streamed.
	Older []string `json:"older,omitempty"`
	// Tablespaces are the directories of the copy's tablespaces, which are outside it.
	Tablespaces []string `json:"tablespaces,omitempty"`

	// Apart: the old directory is healthy. It becomes the alternate, which Was describes; without Was it is deleted at
	// once.
	Apart bool              `json:"apart,omitempty"`
	Was   *cluster.Upgraded `json:"was,omitempty"`

	// Intact: the node's own files are in the data directory, undamaged. Release 0.1.0 let pg_rewind overwrite them,
	// and moved them to Old.
	Intact bool `json:"intact,omitempty"`
	// Fill: the node's own files are new or damaged, so the clone also supplies missing and empty files in their
	// directories.
	Fill bool `json:"fill,omitempty"`
	// Config: the configuration files come with the copy. Those in place are for a newer major version.
	Config bool `json:"config,omitempty"`
	// Discard: the database is being deleted to free disk space for the clone.
	Discard bool `json:"discard,omitempty"`
}

// PlanFile is the name of the plan in the state directory.
const PlanFile = "plan.json"

// ReadPlan reads the plan in a state directory.
func ReadPlan(state string) (plan Plan, err error) {
	err = readJSON(filepath.Join(state, PlanFile), &plan)
	return plan, err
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

// Recover resumes the journalled plan after a restart. It completes a swap, removes a partial clone or ballast file,
// and marks the directory as garbage after an interrupted rewind. Call it first at startup.
func (d *Dir) Recover() error {
	if err := d.resumePlan(); err != nil {
		return fmt.Errorf("recover plan: %w", err)
	}
	// The spare and the ballast are files that only reserve disk space (space.go). Held WAL is the hard links that
	// protect segments during a rewind (heldwal.go).
	d.MakeSpare()
	return errors.Join(d.DropHeldWAL(), durable.Remove(durable.TempName(d.ballastFile())))
}

func (d *Dir) resumePlan() error {
	plan, err := d.Plan()
	if err != nil {
		return err
	}
	if plan.Garbage { // an interrupted pg_rewind or pg_upgrade has left files out of place
		if err := errors.Join(d.EndRewind(false), d.unhideAutoFile()); err != nil {
			return err
		}
	}
	if plan.Kind != "" {
		if err := d.recover(plan); err != nil {
			return err
		}
	}

	// A swap of release 0.1.0 has left the node's own files in the old directory, which ConfirmStreaming may delete.
	plan, err = d.Plan()
	if err != nil || plan.Step != StepSwapped || plan.Intact {
		return err
	}
	if err := d.reclaimOwnFiles(plan); err != nil {
		return err
	}
	plan.Intact = true
	return d.SetPlan(plan)
}

// recover finishes or undoes the step of a plan.
func (d *Dir) recover(plan Plan) error {
	// The alternate is a second, complete data directory that an upgrade or a restore keeps for its rollback.
	if plan.Apart {
		return d.swapAlternate(plan)
	}
	switch plan.Step {
	case StepRecover:
		return d.SetPlan(Plan{})
	case StepRewind:
		if plan.Garbage { // do not write it again: the disk may be full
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

// FinishSwap completes a swap that failed midway, and returns the resulting plan. No other plan may replace that one,
// because the database is split across two directories.
func (d *Dir) FinishSwap() (Plan, error) {
	plan, err := d.Plan()
	isMoving := plan.Step == StepMoveOut || plan.Step == StepMoveIn
	if err != nil || !isMoving {
		return plan, err
	}
	if err := d.recover(plan); err != nil {
		return plan, err
	}
	return d.Plan()
}

// DropClone removes a partial clone, and puts back the plan that describes the data directory without it. The data
// directory is unchanged, unless the plan has Discard: then what is left of the database is deleted too.
func (d *Dir) DropClone(plan Plan) error {
	if plan.Discard {
		m, err := d.mover()
		if err == nil {
			// A separate WAL directory is marked as this node's while the old data still shows that.
			_ = d.claimWALDir(d.opt.Path) // otherwise the clone keeps its WAL inside
			err = m.remove(func(name string) bool { return isData(name) && name != versionFile })
		}
		if err != nil {
			return fmt.Errorf("delete the old data: %w", err)
		}
	}
	for _, dir := range append([]string{plan.Clone}, plan.Tablespaces...) {
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("remove partial clone: %w", err)
		}
	}
	switch {
	case plan.Garbage: // whatever has caused it, garbage is recorded as an unfinished rewind
		return d.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true, Intact: plan.Intact, Older: plan.Older})
	case len(plan.Older) > 0: // the data is an earlier clone, which has yet to stream
		return d.SetPlan(Plan{Kind: PlanClone, Step: StepSwapped, Intact: plan.Intact, Older: plan.Older})
	}
	return d.SetPlan(Plan{})
}

// Discard deletes a database without tablespaces, to free disk space for the plan's clone. After a crash, Recover
// deletes the rest. The plan must have Garbage set.
func (d *Dir) Discard(plan Plan) error {
	plan.Discard = true
	if err := d.SetPlan(plan); err != nil {
		return err
	}
	return d.DropClone(plan)
}
