// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// pairDegrade is what init writes for two data nodes and a witness.
const pairDegrade = cluster.DegradeAuto

// How long commits may be held up in the simulation. The old primary's start as a standby, for which a switchover waits, is
// sometimes slow.
const (
	reloadPause     = 300 * time.Millisecond
	switchoverPause = 1500 * time.Millisecond
)

// pauseMeter lets time pass, and measures the longest time without an acknowledged commit.
type pauseMeter struct {
	t       *testing.T
	w       *World
	longest time.Duration
}

func (m *pauseMeter) until(what string, limit time.Duration, done func() bool) {
	m.t.Helper()
	w := m.w
	ok, err := w.Until(limit, func() bool {
		m.longest = max(m.longest, w.now-w.check.lastAck)
		return done()
	})
	if err != nil || !ok {
		m.t.Fatalf("seed %d: waiting for %s: %v\n%s", w.opt.Seed, what, err, w.Tail())
	}
}

// stop signals a node, and waits for its exit as long as Docker does.
func (m *pauseMeter) stop(n *node) {
	m.t.Helper()
	n.life.post(agent.StopRequested{})
	m.until("the exit of "+string(n.name), 10*time.Second, func() bool { return n.life == nil })
}

// expectCommits waits for a commit that begins from now on, and checks the longest pause so far.
func (m *pauseMeter) expectCommits(limit time.Duration) {
	m.t.Helper()
	w, at := m.w, m.w.now
	m.until("a commit", 2*pairDegrade.After(), func() bool { return w.check.lastAck > at+time.Second })
	if m.longest > limit {
		m.t.Fatalf("seed %d: no commit for %s\n%s", w.opt.Seed, m.longest, w.Summary())
	}
}

// newPair is a healthy pair beside a witness, in which clients commit.
func newPair(t *testing.T, seed uint64, degrade cluster.Degrade) (m *pauseMeter, primary, standby, witness *node) {
	t.Helper()
	w, primary, standby, witness := newWitnessWorld(t, seed, degrade)
	w.mustRun(t, time.Duration(1+seed%4)*time.Second) // raft's leader has left the primary in some seeds only
	return &pauseMeter{t: t, w: w}, primary, standby, witness
}

func expectPair(t *testing.T, w *World) {
	t.Helper()
	if s := w.check.newest; len(s.D.Set) != 2 || s.Pending != nil {
		t.Fatalf("seed %d: the durability is %+v, and %+v is pending\n%s", w.opt.Seed, s.D, s.Pending, w.Summary())
	}
}

// TestPairStop: beside a witness, a clean stop of either data node costs at most a switchover, and so does its return
// (PROTOCOL 3.4.a).
func TestPairStop(t *testing.T) {
	for seed := range uint64(12) {
		m, primary, standby, _ := newPair(t, seed+1, pairDegrade)
		for _, n := range []*node{standby, primary} {
			m.stop(n)
			if s := m.w.check.newest; s.InSets(n.vol.inc) {
				t.Fatalf("seed %d: %s has exited as a member of the durability set\n%s", seed+1, n.name, m.w.Summary())
			}
			m.expectCommits(map[*node]time.Duration{standby: reloadPause, primary: switchoverPause}[n])
			n.start()
			m.until("redundancy", time.Minute, func() bool { return m.w.Healthy() == "" })
			m.expectCommits(switchoverPause)
		}
	}
}

// TestPairRestartsAtOnce: each node is started again as soon as it has exited, and the other one is stopped at that
// moment. The primary waits for its successor to be back in the durability set (PROTOCOL 10.2.a).
func TestPairRestartsAtOnce(t *testing.T) {
	for seed := range uint64(12) {
		m, primary, standby, _ := newPair(t, seed+1, pairDegrade)
		for _, n := range []*node{standby, primary} {
			m.stop(n)
			n.start()
		}
		if m.w.serving() != standby {
			t.Fatalf("seed %d: the primary has stopped without a switchover\n%s", seed+1, m.w.Summary())
		}
		m.stop(standby)
		m.expectCommits(switchoverPause)
		standby.start()
		healthy(t, m.w, time.Minute)
	}
}

// TestPairStopsTogether: if the signals come within StopSkew, in any order, both nodes stay in the durability set. Either
// can then go on without the other. If the standby's signal is the first, the primary also keeps its epoch, and so its
// unlogged tables.
func TestPairStopsTogether(t *testing.T) {
	const soon, late = 20 * time.Millisecond, cluster.StopSkew - 200*time.Millisecond
	for name, c := range map[string]struct{ primary, standby, witness time.Duration }{
		"at once":           {soon, soon, soon},
		"the standby first": {late, 0, late},
		"the witness last":  {soon, 0, 5 * time.Second},
		"the primary first": {0, late, late},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(8) {
				m, primary, standby, witness := newPair(t, seed+1, pairDegrade)
				w, epoch := m.w, m.w.check.newest.Epoch().Epoch
				for i, n := range []*node{primary, standby, witness} {
					delay := []time.Duration{c.primary, c.standby, c.witness}[i]
					w.after(delay, func() { n.life.post(agent.StopRequested{}) })
				}
				m.until("all to exit", 15*time.Second, func() bool {
					return !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.life != nil })
				})
				expectPair(t, w)

				if seed%2 == 1 {
					standby.start()
					witness.start()
					checkWritesResume(t, w)
					continue
				}
				w.startAll()
				healthy(t, w, time.Minute)
				if now := w.check.newest.Epoch().Epoch; c.standby <= c.primary && now != epoch {
					t.Fatalf("seed %d: epoch %d has become %d\n%s", seed+1, epoch, now, w.Summary())
				}
			}
		})
	}
}

// TestPairReturnsOneByOne: both data nodes were stopped together, and the witness remembers the standby's last status. The
// primary that comes back first does not go on alone for that, but gives the standby time to start.
func TestPairReturnsOneByOne(t *testing.T) {
	for seed := range uint64(8) {
		m, primary, standby, _ := newPair(t, seed+1, pairDegrade)
		standby.life.post(agent.StopRequested{})
		m.stop(primary)
		m.until("the standby's exit", 10*time.Second, func() bool { return standby.life == nil })
		primary.start()
		m.w.mustRun(t, cluster.ReturnWait-time.Second)
		expectPair(t, m.w)
	}
}

// TestPairStopNeedsDegrade: without PGQUORUM_DEGRADE no commit is ever on one node.
func TestPairStopNeedsDegrade(t *testing.T) {
	m, _, standby, _ := newPair(t, 1, 0)
	m.stop(standby)
	at := m.w.now
	m.w.mustRun(t, time.Minute)
	expectPair(t, m.w)
	if m.w.check.lastAck > at {
		t.Errorf("a commit on one node\n%s", m.w.Summary())
	}
}

// TestPairStopBesideOldRelease: a node of 0.4.0 announces its stop in the same way, but does not wait. As the raft leader
// it never drops a node for that.
func TestPairStopBesideOldRelease(t *testing.T) {
	t.Run("the node does not wait", func(t *testing.T) {
		for seed := range uint64(8) {
			m, primary, standby, _ := newPair(t, seed+1, pairDegrade)
			n := []*node{primary, standby}[seed%2]
			n.life.post(agent.StopRequested{})
			m.w.mustRun(t, 200*time.Millisecond)
			m.until("a standby to stop", 5*time.Second, func() bool { return m.w.check.newest.Primary() != n.vol.inc })
			m.stop(n) // a second signal ends all waits
			m.expectCommits(cluster.StopSkew + switchoverPause)
		}
	})
	t.Run("the leader does not drop it", func(t *testing.T) {
		m, _, standby, _ := newPair(t, 1, 0)
		m.stop(standby)
		m.w.opt.Degrade = pairDegrade // only for the node that starts now
		standby.start()
		healthy(t, m.w, time.Minute)
		at := m.w.now
		m.stop(standby)
		if took := m.w.now - at; took < 2*cluster.StopSkew || took > 6*time.Second {
			t.Errorf("the stop has taken %s\n%s", took, m.w.Summary())
		}
		expectPair(t, m.w)
	})
}

// TestPairStopAndCrash: the primary dies at some moment of the standby's stop. No commit is lost, as the simulation checks,
// although the standby is back first.
func TestPairStopAndCrash(t *testing.T) {
	for seed := range uint64(16) {
		m, primary, standby, _ := newPair(t, seed+1, pairDegrade)
		w := m.w
		w.after(w.between(cluster.StopSkew-100*time.Millisecond, cluster.StopSkew+300*time.Millisecond), primary.kill)
		m.stop(standby)
		w.mustRun(t, time.Second)
		standby.start()
		w.mustRun(t, 10*time.Second)
		primary.start()
		healthy(t, w, time.Minute)
	}
}
