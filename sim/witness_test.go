// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// timedDegrade is the shortest time that a user can choose.
const timedDegrade = cluster.Degrade(cluster.MinDegrade)

// newWitnessWorld is a healthy cluster of two data nodes and a witness.
func newWitnessWorld(t *testing.T, seed uint64, degrade cluster.Degrade) (w *World, primary, standby, witness *node) {
	t.Helper()
	w = newWorld(t, Options{Seed: seed, Data: 2, Witnesses: 1, Degrade: degrade, Clients: 3})
	w.startAll()
	healthy(t, w, 30*time.Second)
	primary, witness = w.serving(), w.nodes[2]
	return w, primary, w.nodes[1-primary.idx], witness
}

// mustRun lets time pass.
func (w *World) mustRun(t *testing.T, d time.Duration) {
	t.Helper()
	if err := w.Run(d); err != nil {
		t.Fatalf("%v\n%s", err, w.Tail())
	}
}

// TestWitnessHasNoPostgres: nobody notices the loss of a witness, also if it leads raft, and it gets no task that needs
// Postgres. The checks of the simulation see to the latter.
func TestWitnessHasNoPostgres(t *testing.T) {
	for seed := range uint64(8) {
		w, _, _, witness := newWitnessWorld(t, seed+1, 0)
		w.mustRun(t, 3*time.Second)
		at := w.now
		witness.kill()
		for last := w.check.lastAck; w.now < at+3*time.Second; last = w.check.lastAck {
			w.mustRun(t, 10*time.Millisecond)
			if gap := w.now - last; gap > 500*time.Millisecond {
				t.Fatalf("seed %d: no write for %s\n%s", w.opt.Seed, gap, w.Tail())
			}
		}
		witness.start()
		healthy(t, w, 30*time.Second)
	}
}

// TestWitnessElectsNoStaleCopy: a standby that was away while commits were acknowledged without it does not win with
// the witness's vote when the primary dies. Nothing is written until the node that has them all is back.
func TestWitnessElectsNoStaleCopy(t *testing.T) {
	for seed := range uint64(8) {
		w, primary, standby, _ := newWitnessWorld(t, seed+1, 0)
		standby.wipe() // its place in the durability set goes to nobody, and the primary writes on alone
		w.mustRun(t, 200*time.Millisecond)
		standby.start()
		at := w.now
		ok, err := w.Until(30*time.Second, func() bool { return len(w.check.newest.D.Set) == 1 && w.check.lastAck > at })
		if err != nil || !ok {
			t.Fatalf("seed %d: the primary does not write alone: %v\n%s", w.opt.Seed, err, w.Tail())
		}
		primary.kill()
		at = w.now
		w.mustRun(t, 20*time.Second)
		if w.serving() != nil || w.check.lastAck > at {
			t.Fatalf("seed %d: a copy without the last commits serves\n%s", w.opt.Seed, w.Tail())
		}
		primary.start()
		healthy(t, w, 60*time.Second)
	}
}

// TestOneCopy: with PGQUORUM_DEGRADE a pair resumes writing after the loss of either node, but only after that delay.
// The copy that was away does not win until it has everything again.
func TestOneCopy(t *testing.T) {
	degrade := timedDegrade.After()
	for seed := range uint64(8) {
		w, primary, standby, _ := newWitnessWorld(t, seed+1, timedDegrade)
		lost, left := primary, standby
		if seed%2 == 1 {
			lost, left = standby, primary
		}
		w.mustRun(t, time.Second)
		lost.kill()
		at := w.now
		w.mustRun(t, degrade-time.Second)
		if w.check.lastAck > at+time.Second {
			t.Fatalf("seed %d: a write on one node after %s\n%s", w.opt.Seed, w.check.lastAck-at, w.Tail())
		}
		ok, err := w.Until(10*time.Second, func() bool { return w.check.lastAck > at+degrade })
		if err != nil || !ok {
			t.Fatalf("seed %d: no write on one node: %v\n%s", w.opt.Seed, err, w.Tail())
		}
		t.Logf("seed %d: first write after %s", w.opt.Seed, w.check.lastAck-at)

		left.kill()
		lost.start()
		w.mustRun(t, 20*time.Second)
		if w.serving() != nil {
			t.Fatalf("seed %d: the copy that was away serves\n%s", w.opt.Seed, w.Tail())
		}
		left.start()
		healthy(t, w, 60*time.Second)
	}
}

// TestOneCopyPartitioned: two data nodes that reach the witness and not each other do not alternate as primary
// indefinitely.
func TestOneCopyPartitioned(t *testing.T) {
	for seed := range uint64(8) {
		w, a, b, _ := newWitnessWorld(t, seed+1, timedDegrade)
		for _, x := range [][2]int{{a.idx, b.idx}, {b.idx, a.idx}} {
			w.net.cut[x[0]][x[1]], w.net.cutPG[x[0]][x[1]] = true, true
		}
		at := w.now
		ok, err := w.Until(90*time.Second, func() bool { return w.check.lastAck > at+30*time.Second })
		if err != nil || !ok {
			t.Fatalf("seed %d: nobody serves: %v\n%s", w.opt.Seed, err, w.Tail())
		}
		t.Logf("seed %d: first write after %s", w.opt.Seed, w.check.lastAck-at)
		w.net.heal()
		healthy(t, w, 60*time.Second)
	}
}

// TestNodeChangesItsRole: with an empty volume a data node of three comes back as a witness, and the other way round,
// while clients write.
func TestNodeChangesItsRole(t *testing.T) {
	for seed := range uint64(4) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.startAll()
		for _, role := range []struct {
			witness bool
			data    int
		}{{true, 2}, {false, 3}} {
			healthy(t, w, 60*time.Second)
			n := w.nodes[2]
			n.wipe()
			n.witness, w.opt.Data = role.witness, role.data
			w.mustRun(t, time.Second)
			n.start()
			w.mustRun(t, 10*time.Second) // until it has taken its own place
		}
		healthy(t, w, 60*time.Second)
		if d := w.check.newest.D; len(d.Set) != 3 || d.K != 1 {
			t.Errorf("seed %d: a commit is on %d of %d\n%s", w.opt.Seed, d.K+1, len(d.Set), w.Tail())
		}
	}
}

// TestLearner: a read replica follows every primary, and nothing depends on it: it has no vote, no commit waits for it,
// and with the other standby gone it is no help to a failover.
func TestLearner(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Learners: 1, Clients: 3})
		w.startAll()
		healthy(t, w, 60*time.Second)
		learner, primary := w.nodes[3], w.serving()
		if d := w.check.newest.D; len(d.Set) != 3 || d.K != 1 {
			t.Fatalf("seed %d: a commit is on %d of %d\n%s", w.opt.Seed, d.K+1, len(d.Set), w.Tail())
		}
		learner.kill()
		at := w.now
		w.mustRun(t, 3*time.Second)
		if w.check.lastAck < at+2*time.Second {
			t.Fatalf("seed %d: writes wait for a learner\n%s", w.opt.Seed, w.Tail())
		}
		learner.start()
		healthy(t, w, 30*time.Second)
		primary.kill()
		w.nodes[(primary.idx+1)%3].kill()
		w.mustRun(t, 20*time.Second)
		if w.serving() != nil {
			t.Fatalf("seed %d: one of three voters and a learner serve\n%s", w.opt.Seed, w.Tail())
		}
		primary.start()
		w.nodes[(primary.idx+1)%3].start()
		healthy(t, w, 60*time.Second)
	}
}

// checkWritesResume checks that somebody writes again, 5 s from now or later.
func checkWritesResume(t *testing.T, w *World) {
	t.Helper()
	at := w.now
	if ok, err := w.Until(10*time.Minute, func() bool { return w.check.lastAck > at+5*time.Second }); err != nil || !ok {
		s := w.check.newest
		t.Errorf("seed %d: nobody writes for 10 min: D %+v, pending %+v, reverting %v, %v", w.opt.Seed, s.D, s.Pending, s.Reverting, err)
	}
}

// TestLostAgainWhileItReturns: a pair writes with one copy. The other node comes back, and is lost again just when its
// return to the durability set is pending. The change is reverted (M120), so writes continue.
func TestLostAgainWhileItReturns(t *testing.T) {
	for seed := range uint64(6) {
		w, _, standby, _ := newWitnessWorld(t, seed+1, timedDegrade)
		w.mustRun(t, time.Second)
		standby.kill()
		if ok, err := w.Until(60*time.Second, func() bool { d := w.check.newest; return len(d.D.Set) == 1 && d.Pending == nil }); err != nil || !ok {
			t.Fatalf("seed %d: no degradation %v", seed+1, err)
		}
		standby.start()
		if ok, err := w.Until(60*time.Second, func() bool { p := w.check.newest.Pending; return p != nil && len(p.Set) == 2 }); err != nil || !ok {
			t.Fatalf("seed %d: does not return %v", seed+1, err)
		}
		standby.kill()
		checkWritesResume(t, w)
	}
}

// TestSickWhileItReturns: its PID 1 is alive, but it no longer streams.
func TestSickWhileItReturns(t *testing.T) {
	w, primary, standby, _ := newWitnessWorld(t, 1, timedDegrade)
	standby.kill()
	if ok, err := w.Until(90*time.Second, func() bool { d := w.check.newest; return len(d.D.Set) == 1 && d.Pending == nil }); err != nil || !ok {
		t.Fatalf("no degradation %v", err)
	}
	standby.start()
	if ok, err := w.Until(60*time.Second, func() bool { return w.check.newest.Pending != nil }); err != nil || !ok {
		t.Fatalf("does not return %v", err)
	}
	w.net.cutPG[primary.idx][standby.idx], w.net.cutPG[standby.idx][primary.idx] = true, true
	at := w.now
	if ok, err := w.Until(2*time.Minute, func() bool { return w.check.lastAck > at+10*time.Second }); err != nil || !ok {
		t.Fatalf("commits wait for ever: %v", err)
	}
}

// TestAsyncAfterRestarts: the standby is far behind, and the witness has forgotten that in a restart (PROTOCOL 3.5.b).
func TestAsyncAfterRestarts(t *testing.T) {
	w := newWorld(t, Options{Seed: 1, Data: 2, Witnesses: 1, Mode: "async", Clients: 3})
	w.startAll()
	healthy(t, w, 30*time.Second)
	primary, witness := w.serving(), w.nodes[2]
	standby := w.nodes[1-primary.idx]
	standby.kill()
	w.mustRun(t, time.Minute)
	primary.kill()
	witness.kill()
	w.mustRun(t, time.Second)
	witness.start()
	standby.start()
	if w.mustRun(t, 20*time.Second); w.serving() != nil {
		t.Fatal("the standby has taken over")
	}
	old := primary.vol.inc
	primary.start()
	if checkWritesResume(t, w); w.check.newest.Epoch().Primary != old {
		t.Error("the old primary is back with its data, and the standby has taken over")
	}
}

// TestAsyncWithoutTheOldData: the loss is unknown, and the old primary is back with an empty volume, so it can never
// report its position.
func TestAsyncWithoutTheOldData(t *testing.T) {
	w := newWorld(t, Options{Seed: 1, Data: 3, Mode: "async", Clients: 3})
	w.startAll()
	healthy(t, w, 30*time.Second)
	w.serving().wipe()
	for _, n := range w.nodes {
		n.kill()
	}
	w.mustRun(t, time.Second)
	w.startAll()
	healthy(t, w, time.Minute)
}

// TestLostWhileItJoins: three data nodes begin with data that one of them has brought. The second copy is lost while it
// joins; the third node lives. No setting is needed for that.
func TestLostWhileItJoins(t *testing.T) {
	for seed := range uint64(6) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Adopted: true, Clients: 3})
		w.startAll()
		if ok, err := w.Until(60*time.Second, func() bool {
			s := w.check.newest
			return s != nil && s.Pending != nil && len(s.D.Set) == 1 && len(s.Pending.Set) == 2
		}); err != nil || !ok {
			t.Fatalf("seed %d: no second copy: %v", seed+1, err)
		}
		for _, n := range w.nodes {
			if s := w.check.newest; s.InSets(n.vol.inc) && n.vol.inc != s.Primary() {
				n.kill()
			}
		}
		checkWritesResume(t, w)
	}
}

// TestLearnerDelaysNothing: a read replica that is a moment ahead of both standbys when the primary dies, and that they
// do not reach.
func TestLearnerDelaysNothing(t *testing.T) {
	for seed := range uint64(6) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Learners: 1, Clients: 8})
		w.startAll()
		healthy(t, w, 60*time.Second)
		p := w.serving()
		for i := range 3 {
			if w.nodes[i] != p {
				w.net.cutPG[i][3], w.net.cutPG[3][i] = true, true
				w.net.cutPG[p.idx][i], w.net.cutPG[i][p.idx] = true, true
			}
		}
		w.mustRun(t, 100*time.Millisecond)
		p.kill()
		at := w.now
		ok, err := w.Until(60*time.Second, func() bool { return w.check.lastAck > at+time.Millisecond && w.serving() != nil })
		if err != nil || !ok || w.now-at > 3*time.Second {
			t.Errorf("seed %d: a failover takes %v (%t, %v)", seed+1, w.now-at, ok, err)
		}
	}
}
