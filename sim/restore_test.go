// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

var (
	restoreRequest = cluster.Request{Op: cluster.OpRestore, RestoreTo: "latest", MayLose: true}
	undoRestore    = cluster.Request{Op: cluster.OpRestore, Undo: true, MayLose: true}
)

func expectAnswer(t *testing.T, w *World, n *node, r cluster.Request, part string) {
	t.Helper()
	if a := runRequest(t, w, n, r); !strings.Contains(a.Msg, part) {
		t.Fatalf("seed %d: %+v is answered by %+v\n%s", w.opt.Seed, r, a, w.Tail())
	}
}

// expectOneSystem waits until all nodes have the cluster's data, and only a keeper has more. It returns that system.
func expectOneSystem(t *testing.T, w *World) cluster.SystemID {
	t.Helper()
	healthy(t, w, 3*time.Minute)
	ok, err := w.Until(time.Minute, func() bool {
		s := w.check.newest
		return w.serving() != nil && !slices.ContainsFunc(w.nodes, func(n *node) bool {
			return !n.witness && (n.vol.pg.system != s.System || (n.vol.alternate != nil) != s.KeepsRollbackData(n.vol.inc))
		})
	})
	if !ok || err != nil {
		t.Fatalf("seed %d: the nodes have other data than they should: %v\n%s", w.opt.Seed, err, w.Tail())
	}
	return w.check.newest.System
}

// TestRestore: clusters of each size go back, forth and back again (PROTOCOL 25).
func TestRestore(t *testing.T) {
	for seed := range 8 {
		o := Options{Seed: uint64(seed + 1), Data: 1 + seed%4, Clients: 2}
		if o.Data == 2 {
			o.Witnesses = 1
		}
		w := newWorld(t, o)
		w.startAll()
		old, n := expectOneSystem(t, w), w.nodes[(seed+1)%len(w.nodes)]
		expectAnswer(t, w, n, undoRestore, "no node keeps data from before a restore")
		expectAnswer(t, w, n, cluster.Request{Op: cluster.OpRestore, RestoreTo: "point:it's"}, `restore --at 'point:it'\''s' --may-lose-commits`)
		w.serving().life.post(agent.Requested{Request: restoreRequest})
		expectAnswer(t, w, n, restoreRequest, "a restore is in progress")
		expectAnswer(t, w, n, cluster.Request{Op: cluster.OpUpgrade, Cancel: true}, "a restore is in progress")
		expectAnswer(t, w, n, cluster.Request{Op: cluster.OpRestore, Cancel: true}, "the restore is cancelled")
		w.mustRun(t, 3*time.Second)
		w.mayLose = true
		for _, step := range []struct {
			request cluster.Request
			answer  string
			old     bool
		}{
			{restoreRequest, "the data is restored", false},
			{restoreRequest, "still keeps the data", false},
			{cluster.Request{Op: cluster.OpUpgrade, Finish: true}, "use pgquorum restore", false},
			{undoRestore, "is the primary now", true},
			{restoreRequest, "the data is restored", false},
			{cluster.Request{Op: cluster.OpRestore, Finish: true}, "is deleted", false},
		} {
			if expectAnswer(t, w, n, step.request, step.answer); (expectOneSystem(t, w) == old) != step.old {
				t.Fatalf("seed %d: the wrong data serves after %+v\n%s", o.Seed, step.request, w.Tail())
			}
		}
	}
}

// TestInterruptedRestore: nodes die or freeze at any moment. Every commit that was acknowledged on the old data is there
// afterwards, or comes back with --undo.
func TestInterruptedRestore(t *testing.T) {
	const seeds = 40
	restored := 0
	for seed := range uint64(seeds) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 2})
		w.startAll()
		old, primary := expectOneSystem(t, w), w.serving()
		w.mayLose = true
		primary.life.post(agent.Requested{Request: restoreRequest})
		if seed%4 > 0 {
			_, _ = w.Until(time.Minute, func() bool { return w.serving() != primary })
		}
		acked := slices.Clone(w.check.acks)
		w.mustRun(t, time.Duration(w.rng.IntN([]int{3000, 100, 300, 3000}[seed%4]))*time.Millisecond)
		for range 1 + w.rng.IntN(2) {
			n, away := w.nodes[w.rng.IntN(3)], time.Duration(w.rng.IntN(8000))*time.Millisecond
			if n.life != nil && w.chance(0.3) {
				n.freeze()
				w.mustRun(t, away)
				n.thaw()
			} else if n.life != nil {
				n.kill()
				w.mustRun(t, away/4)
				n.start()
			}
		}
		w.mustRun(t, 5*time.Second)
		if expectOneSystem(t, w) != old {
			restored++
			expectAnswer(t, w, w.nodes[0], undoRestore, "is the primary now")
		}
		system, has := expectOneSystem(t, w), map[uint64]bool{}
		for _, r := range w.serving().vol.pg.recs {
			has[r.id] = true
		}
		if system != old || slices.ContainsFunc(acked, func(id uint64) bool { return !has[id] }) {
			t.Fatalf("seed %d: the old data is not whole\n%s", w.opt.Seed, w.Tail())
		}
	}
	if restored < 4 || restored > seeds-4 {
		t.Errorf("%d of %d runs were restored", restored, seeds)
	}
}

// TestRestorerLost: the only node with the restored data is lost, and the others go back to the old.
func TestRestorerLost(t *testing.T) {
	for seed := range uint64(4) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 2})
		w.startAll()
		old, keeper := expectOneSystem(t, w), w.serving()
		w.mayLose = true
		keeper.life.post(agent.Requested{Request: restoreRequest})
		if ok, err := w.Until(time.Minute, func() bool { return w.check.newest.System != old }); !ok {
			t.Fatalf("seed %d: no restore: %v", w.opt.Seed, err)
		}
		w.nodes[slices.IndexFunc(w.nodes, func(n *node) bool { return n.vol.inc == w.check.newest.Primary() })].kill()
		w.mustRun(t, 20*time.Second)
		expectAnswer(t, w, keeper, undoRestore, "is the primary now")
		if w.mustRun(t, 20*time.Second); w.check.newest.System != old || w.check.lastAck < w.now-5*time.Second {
			t.Errorf("seed %d: the old data does not serve\n%s", w.opt.Seed, w.Tail())
		}
	}
}
