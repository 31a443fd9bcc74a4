// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

var (
	undoUpgrade   = cluster.Request{Op: cluster.OpUpgrade, Undo: true, MayLose: true}
	finishUpgrade = cluster.Request{Op: cluster.OpUpgrade, Finish: true}
)

// startOneDataNode starts a data node alone, with witnesses, or with a read replica.
func startOneDataNode(t *testing.T, seed uint64) *World {
	t.Helper()
	o := []Options{{}, {Witnesses: 2}, {Learners: 1}, {Mode: cluster.ModeAsync}}[seed%4]
	o.Seed, o.Data, o.Clients = seed+1, 1, 2
	w := newWorld(t, o)
	w.startAll()
	healthy(t, w, time.Minute)
	w.mustRun(t, time.Second) // for commits, and for the node to learn its versions
	return w
}

// expectOldData checks that the old version serves, with the given commits.
func expectOldData(t *testing.T, w *World, acked []uint64) {
	t.Helper()
	expectOneSystem(t, w)
	has := map[uint64]bool{}
	for _, r := range w.serving().vol.pg.recs {
		has[r.id] = true
	}
	if w.major() != oldMajor || slices.ContainsFunc(acked, func(id uint64) bool { return !has[id] }) {
		t.Fatalf("seed %d: the old data is not whole, or does not serve\n%s", w.opt.Seed, w.Tail())
	}
}

// TestUpgradeOfOneNode: the only data node upgrades, rolls back, upgrades again, and finishes (PROTOCOL 20.15).
func TestUpgradeOfOneNode(t *testing.T) {
	for seed := range uint64(8) {
		w := startOneDataNode(t, seed)
		asked, acked := w.nodes[len(w.nodes)-1], slices.Clone(w.check.acks)
		upgraded(t, w)
		expectOneSystem(t, w)
		expectAnswer(t, w, asked, cluster.Request{Op: cluster.OpUpgrade}, "still keeps the data")
		w.mayLose = true
		expectAnswer(t, w, asked, undoUpgrade, "the old data is back")
		w.mayLose = false
		expectOldData(t, w, acked)
		upgraded(t, w)
		expectAnswer(t, w, asked, finishUpgrade, "is deleted")
		expectOneSystem(t, w)
		if w.nodes[0].vol.alternate != nil {
			t.Fatalf("seed %d: the old data is kept\n%s", w.opt.Seed, w.Tail())
		}
	}
}

// TestInterruptedUpgradeOfOneNode: a node is killed, stopped or frozen at any step. Without an operator, the old data
// serves afterwards, or the new does and the old can come back.
func TestInterruptedUpgradeOfOneNode(t *testing.T) {
	ends := map[int]int{}
	for seed := range uint64(64) {
		w := startOneDataNode(t, seed)
		primary, old := w.nodes[0], w.check.newest.System
		w.upgradeWorks = true
		primary.life.post(agent.Requested{Request: cluster.Request{ID: w.nextUID(), Op: cluster.OpUpgrade}})
		step := []struct {
			reached  func() bool
			withinMS int
		}{
			{func() bool { return true }, 9000},
			{func() bool { return w.serving() == nil }, 4000},
			{func() bool { return primary.vol.alternate != nil }, 5},
			{func() bool { return w.check.newest.System != old }, 50},
		}[seed/4%4]
		if ok, err := w.Until(time.Minute, step.reached); !ok {
			t.Fatalf("seed %d: the upgrade does not get that far: %v\n%s", w.opt.Seed, err, w.Tail())
		}
		acked := slices.Clone(w.check.acks)
		w.mustRun(t, time.Duration(w.rng.IntN(step.withinMS))*time.Millisecond)
		interrupt(t, w, primary)
		if w.chance(0.5) {
			interrupt(t, w, w.nodes[w.rng.IntN(len(w.nodes))])
		}
		w.mustRun(t, 20*time.Second)
		expectOneSystem(t, w)
		ends[w.major()]++
		if w.major() == newMajor {
			w.mayLose = true
			expectAnswer(t, w, primary, undoUpgrade, "the old data is back")
		}
		expectOldData(t, w, acked)
	}
	if ends[oldMajor] < 10 || ends[newMajor] < 10 {
		t.Errorf("runs by final major version: %v", ends)
	}
}

// interrupt takes a node away for a moment.
func interrupt(t *testing.T, w *World, n *node) {
	t.Helper()
	away := time.Duration(w.rng.IntN(8000)) * time.Millisecond
	switch w.rng.IntN(4) {
	case 0:
		n.freeze()
		w.mustRun(t, away)
		n.thaw()
		return
	case 1:
		n.life.post(agent.StopRequested{})
		if ok, err := w.Until(time.Minute, func() bool { return n.life == nil }); !ok {
			t.Fatalf("seed %d: %s does not stop: %v\n%s", w.opt.Seed, n.name, err, w.Tail())
		}
	default:
		n.kill()
	}
	w.mustRun(t, away/4)
	n.start()
}
