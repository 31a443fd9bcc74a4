// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

func TestInterruptedPlans(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 1)
	d, err := a.Disk(w.ctx)
	w.must(err)
	b := w.node("b", 2)
	ctx, cancel := context.WithCancel(w.ctx)
	err = b.Clone(ctx, a.source(), d.Control.SystemID, func(_, _ int64) { cancel() })
	if err == nil {
		t.Fatal("a cancelled clone succeeded")
	}
	if d, err := b.Disk(w.ctx); err != nil || d.Kind != Empty {
		t.Errorf("after a cancelled clone: %v %v", d.Kind, err)
	}
	if left, _ := filepath.Glob(b.opt.DataDir + ".*-*"); len(left) != 0 {
		t.Errorf("left: %v", left)
	}
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	// Between the two renames.
	clone, old := b.opt.DataDir+".clone-9", b.opt.DataDir+".old-9"
	w.must(os.Rename(b.opt.DataDir, clone))
	w.must(b.dir.SetPlan(datadir.Plan{Kind: datadir.PlanClone, Step: datadir.StepSwap, Clone: clone, Old: old}))
	w.must(b.Recover(w.ctx))
	if d, err := b.Disk(w.ctx); err != nil || d.Kind != Present || !d.Standby || d.Plan.Step != datadir.StepSwapped {
		t.Errorf("after a resumed swap: %+v %v", d, err)
	}
	// Inside a rewind.
	w.must(b.dir.SetPlan(datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRewind}))
	w.must(b.Recover(w.ctx))
	if err := b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}); err == nil {
		t.Fatal("garbage was started")
	}
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.must(b.ConfirmStreaming())
	if left, _ := filepath.Glob(b.opt.DataDir + ".*-*"); len(left) != 0 {
		t.Errorf("left: %v", left)
	}
}
