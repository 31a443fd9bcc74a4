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

// Recover resumes the journalled plan after a restart. It completes a swap, removes a partial clone or ballast file,
// and marks the directory as garbage after an interrupted rewind. Call it first at startup.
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
		if plan.Intact, err = true, d.reclaimOwnFiles(plan); err == nil {
			err = d.SetPlan(plan)
		}
	}
	if err != nil {
		return fmt.Errorf("recover plan: %w", err)
	}
	d.MakeSpare()
	return errors.Join(d.DropHeldWAL(), durable.Remove(durable.TempName(d.ballastFile())))
}

func (d *Dir) recover(plan Plan) error {
	if plan.Apart {
		return d.swapAlternate(plan)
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

// FinishSwap completes a swap that failed midway, and returns the resulting plan. No other plan may replace that one,
// because the database is split across two directories.
func (d *Dir) FinishSwap() (Plan, error) {
	plan, err := d.Plan()
	if err != nil || (plan.Step != StepMoveOut && plan.Step != StepMoveIn) {
		return plan, err
	}
	if err := d.recover(plan); err != nil {
		return plan, err
	}
	return d.Plan()
}

// DropClone removes a partial clone. The data directory is unchanged, and the plan describes it again.
func (d *Dir) DropClone(plan Plan) error {
	if plan.Discard {
		m, err := d.mover()
		if err == nil {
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
	case plan.Garbage:
		return d.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true, Intact: plan.Intact, Older: plan.Older})
	case len(plan.Older) > 0:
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
