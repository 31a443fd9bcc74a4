// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
)

func (w *World) allOnPulse() bool {
	return !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.life.m.Pace().Beat != agent.PulseBeat })
}

// unusedWorld is a cluster without clients, either just after its formation or on the pulse.
func unusedWorld(t *testing.T, opt Options, onPulse bool) *World {
	t.Helper()
	opt.With = []string{alterSystem} // so that the configuration is replicated
	w := newWorld(t, opt)
	w.startAll()
	if ok, err := w.Until(time.Minute, func() bool { return w.serving() != nil && len(w.check.newest.D.Set) == opt.Data }); !ok || err != nil {
		t.Fatalf("seed %d: no cluster: %v\n%s", opt.Seed, err, w.Summary())
	}
	if onPulse {
		if ok, err := w.Until(2*time.Minute, w.allOnPulse); !ok || err != nil {
			t.Fatalf("seed %d: no pulse: %v\n%s", opt.Seed, err, w.Summary())
		}
	}
	w.mustRun(t, w.between(5*time.Second, 6*time.Second))
	return w
}

// TestPulseLasts: an unused cluster stays on the pulse of its raft leader, and keeps that leader (PROTOCOL 5.12).
func TestPulseLasts(t *testing.T) {
	for seed, opt := range []Options{{Data: 3}, {Data: 5}, {Data: 2, Witnesses: 1}} {
		opt.Seed = uint64(seed + 1)
		w := unusedWorld(t, opt, true)
		role, off := w.nodes[0].life.core.Role(), 0
		const samples = 600
		for range samples {
			if w.mustRun(t, 100*time.Millisecond); !w.allOnPulse() {
				off++
			}
		}
		if now := w.nodes[0].life.core.Role(); off > samples/20 || now != role || w.serving().life.suspensions != 0 {
			t.Errorf("%+v: off the pulse in %d of %d samples; raft was %+v and is %+v", opt, off, samples, role, now)
		}
		for _, n := range w.nodes {
			if follows := w.now < n.life.pulseAt+2*agent.PulseBeat; follows == (role.Leader == uint64(n.vol.inc)) {
				t.Errorf("%+v: node %d follows a pulse: %t", opt, n.idx, follows)
			}
		}
	}
}

// TestFaultsOnPulse: on the pulse, a primary or raft leader is replaced about as soon as ever.
func TestFaultsOnPulse(t *testing.T) {
	isolate := func(n *node) {
		for _, o := range n.w.nodes {
			n.w.net.cut[n.idx][o.idx], n.w.net.cut[o.idx][n.idx] = o != n, o != n
			n.w.net.cutPG[n.idx][o.idx], n.w.net.cutPG[o.idx][n.idx] = o != n, o != n
		}
	}
	for name, fault := range map[string]func(*node){"killed": (*node).kill, "frozen": (*node).freeze, "cut off": isolate} {
		for victim, later := range map[string]time.Duration{"the primary": 100 * time.Millisecond, "raft's leader": time.Second} {
			const runs = 8
			var mean [2]time.Duration
			for i := range uint64(2 * runs) {
				w := unusedWorld(t, Options{Seed: i/2 + 1, Data: 3}, i%2 == 1)
				mean[i%2] += timeToReplace(t, w, victim == "the primary", fault) / runs
			}
			t.Logf("%s is %s: replaced in %s, on the pulse in %s", victim, name, mean[0], mean[1])
			if mean[1] > mean[0]+later {
				t.Errorf("%s is %s: more than %s later on the pulse", victim, name, later)
			}
		}
	}
}

// TestStallsOnPulse: the slow beat of an unused cluster does not turn a stall into an election.
func TestStallsOnPulse(t *testing.T) {
	for seed := range uint64(*flagRuns) {
		w := unusedWorld(t, Options{Seed: seed + 1, Data: 3}, true)
		m, p, epoch := &nemesis{w: w, rng: w.rng}, w.serving(), w.check.newest.Epoch().Epoch
		pg := p.life.pg
		[]func(*node){m.stallAll, m.stallOthers}[seed%2](p)
		if w.mustRun(t, 15*time.Second); w.serving() != p || pg.dead || w.check.newest.Epoch().Epoch != epoch {
			t.Fatalf("seed %d: the primary has not gone on\n%s", seed+1, w.Summary())
		}
	}
}

// timeToReplace injects a fault into the primary or raft's leader, and returns how long it takes until the others have a
// raft leader and a primary.
func timeToReplace(t *testing.T, w *World, primary bool, fault func(*node)) time.Duration {
	t.Helper()
	victim, began := w.serving(), w.now
	if leader := victim.life.core.Role().Leader; !primary {
		victim = w.nodes[slices.IndexFunc(w.nodes, func(n *node) bool { return uint64(n.vol.inc) == leader })]
	}
	fault(victim)
	ok, err := w.Until(10*time.Second, func() bool {
		return slices.ContainsFunc(w.nodes, func(n *node) bool {
			if n == victim || !n.life.m.Status().Serving {
				return false
			}
			leader := n.life.core.Role().Leader
			return leader != 0 && leader != uint64(victim.vol.inc)
		})
	})
	if !ok || err != nil {
		t.Fatalf("not replaced: %v\n%s", err, w.Summary())
	}
	return w.now - began
}
