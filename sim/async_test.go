// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestAsyncLimit: in async mode a standby that is a little behind takes over, after the lease; standbys that are
// further behind than PGQUORUM_MAX_LAG wait for the old primary (PROTOCOL 3.5.b).
func TestAsyncLimit(t *testing.T) {
	w := newWorld(t, Options{Seed: 51, Data: 3, Clients: 3, Mode: cluster.ModeAsync})
	w.startAll()
	healthy(t, w, 30*time.Second)
	p := w.serving()
	p.kill()
	ok, err := w.Until(6*time.Second, func() bool { return w.serving() != nil && w.serving() != p })
	if err != nil || !ok {
		t.Fatalf("no failover: %v\n%s", err, w.Tail())
	}
	p.start()
	healthy(t, w, 30*time.Second)

	p = w.serving()
	for _, n := range w.nodes {
		if n != p {
			w.net.cutPG[p.idx][n.idx], w.net.cutPG[n.idx][p.idx] = true, true
		}
	}
	from := p.vol.pg.end().LSN
	ok, err = w.Until(30*time.Second, func() bool { return p.vol.pg.end().LSN > from+2<<20 })
	if err != nil || !ok {
		t.Fatalf("the primary does not write: %v\n%s", err, w.Tail())
	}
	p.kill()
	w.net.heal()
	if ok, err = w.Until(10*time.Second, func() bool { return w.serving() != nil }); err != nil || ok {
		t.Fatalf("%s lost more than the limit: %v\n%s", w.serving().name, err, w.Tail())
	}
	p.start()
	healthy(t, w, 30*time.Second)
	if w.serving() != p {
		t.Fatalf("%s serves, not the old primary\n%s", w.serving().name, w.Tail())
	}
}

// cutOffThenKill lets the primary and a witness continue for a minute without the standby. Then the primary dies, and
// the network heals.
func cutOffThenKill(t *testing.T, w *World) (primary *node) {
	t.Helper()
	w.startAll()
	healthy(t, w, 30*time.Second)
	primary = w.serving()
	cutOff(w, 1-primary.idx)
	w.mustRun(t, time.Minute)
	primary.kill()
	w.net.heal()
	return primary
}

// TestAsyncOldEnd: the standby knows only an old end of the primary, and the witness has forgotten the true one in a
// restart (PROTOCOL 3.5.b).
func TestAsyncOldEnd(t *testing.T) {
	w := newWorld(t, Options{Seed: 1, Data: 2, Witnesses: 1, Clients: 3, Mode: cluster.ModeAsync})
	primary := cutOffThenKill(t, w)
	w.nodes[2].kill()
	w.nodes[2].start()
	if w.mustRun(t, 20*time.Second); w.serving() != nil {
		t.Fatal("the standby has taken over")
	}
	primary.start()
	if checkWritesResume(t, w); w.serving() != primary {
		t.Error("the old primary is back with its data, and the standby has taken over")
	}
}

// TestAsyncUnbounded checks the checker, with nodes that use a higher limit than it does.
func TestAsyncUnbounded(t *testing.T) {
	w := newWorld(t, Options{Seed: 1, Data: 2, Witnesses: 1, Clients: 3, Mode: cluster.ModeAsync, MaxLag: 1 << 40})
	cutOffThenKill(t, w)
	w.opt.MaxLag = 1 << 20
	if err := w.Run(20 * time.Second); ViolatedRule(err) != "3.5.b" {
		t.Errorf("the commits of a minute are lost: %v", err)
	}
}

// TestAsyncPrimaryLeaves: the primary reports a little more WAL than the others have, and exits before they can fetch
// it.
func TestAsyncPrimaryLeaves(t *testing.T) {
	w := newWorld(t, Options{Seed: 2, Data: 3, Clients: 3, Mode: cluster.ModeAsync})
	w.startAll()
	healthy(t, w, 30*time.Second)
	p := w.serving()
	for i := range w.nodes {
		w.net.cutPG[p.idx][i], w.net.cutPG[i][p.idx] = true, true
	}
	w.mustRun(t, 300*time.Millisecond)
	p.life.runOrDefer(byAgent, func() { p.life.post(agent.StopRequested{}) })
	if ok, err := w.Until(30*time.Second, func() bool { return p.life == nil }); err != nil || !ok {
		t.Fatalf("the primary has not exited: %v", err)
	}
	w.net.heal()
	checkWritesResume(t, w)
}

// TestAsyncBackToTheFirst: the first primary has never heard another one. It has not been restarted, so it counts as
// knowing the primary's end of WAL.
func TestAsyncBackToTheFirst(t *testing.T) {
	w := newWorld(t, Options{Seed: 2, Data: 3, Clients: 3, Mode: cluster.ModeAsync})
	w.startAll()
	healthy(t, w, 30*time.Second)
	first := w.serving()
	cutOff(w, first.idx)
	if ok, err := w.Until(30*time.Second, func() bool { return w.serving() != nil && w.serving() != first }); err != nil || !ok {
		t.Fatalf("no failover: %v", err)
	}
	w.mustRun(t, time.Second)
	w.serving().kill()
	w.net.heal()
	checkWritesResume(t, w)
}

func cutOff(w *World, idx int) {
	for i := range w.nodes {
		w.net.cut[i][idx], w.net.cut[idx][i], w.net.cutPG[i][idx], w.net.cutPG[idx][i] = true, true, true, true
	}
}
