// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// runRequest submits an operator's request on a node, and returns the answer.
func runRequest(t *testing.T, w *World, n *node, r cluster.Request) cluster.Response {
	t.Helper()
	r.ID = w.nextUID()
	var got *cluster.Response
	w.watch = func(at cluster.NodeName, a agent.Action) {
		switch a := a.(type) {
		case agent.Answer:
			if at == n.name && a.Response.ID == r.ID {
				got = &a.Response
			}
		case agent.Recover:
			got = &a.Response
		}
	}
	defer func() { w.watch = nil }()
	n.life.post(agent.Requested{Request: r})
	if ok, err := w.Until(time.Minute, func() bool { return got != nil }); err != nil || !ok {
		t.Fatalf("seed %d: %s: no answer: %v\n%s", w.opt.Seed, r.Op, err, w.Tail())
	}
	return *got
}

// TestFailoverMayLose: a pair has continued with one copy, and that copy is lost. The other one serves only when an
// operator gives up what it lacks. The lost copy takes no part when it comes back, because it has the last commits, and
// joins again with an empty volume (PROTOCOL 5.9).
func TestFailoverMayLose(t *testing.T) {
	for seed := range uint64(8) {
		w, lost, left, witness := newWitnessWorld(t, seed+1, timedDegrade)
		left.kill()
		w.mustRun(t, 40*time.Second)
		lost.kill()
		left.start()
		w.mustRun(t, 5*time.Second)

		a := runRequest(t, w, witness, cluster.Request{Op: cluster.OpFailover})
		if a.OK || !strings.Contains(a.Msg, string(lost.name)+" may hold acknowledged commits") || !strings.Contains(a.Msg, "--may-lose-commits") {
			t.Fatalf("seed %d: the answer is %+v", w.opt.Seed, a)
		}
		if !strings.Contains(a.Msg, "If you have backups, check them first") {
			t.Fatalf("seed %d: the backups may have these commits, and the answer is %+v", w.opt.Seed, a)
		}
		at := w.now
		w.mustRun(t, 10*time.Second)
		if w.check.lastAck > at {
			t.Fatalf("seed %d: it serves although nobody may lose commits\n%s", w.opt.Seed, w.Tail())
		}
		w.mayLose = true
		if a := runRequest(t, w, left, cluster.Request{Op: cluster.OpFailover, MayLose: true}); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mustRun(t, 2*time.Second)
		if w.check.lastAck < w.now-time.Second {
			t.Fatalf("seed %d: no write\n%s", w.opt.Seed, w.Tail())
		}

		had := len(lost.vol.pg.recs)
		last := lost.vol.pg.recs[had-1].uid
		lost.start()
		w.mustRun(t, 20*time.Second)
		if recs := lost.vol.pg.recs; len(recs) < had || recs[had-1].uid != last || w.serving() != left {
			t.Fatalf("seed %d: the copy with the last commits takes part\n%s", w.opt.Seed, w.Tail())
		}
		lost.wipe()
		lost.start()
		healthy(t, w, time.Minute)
	}
}

// TestFailoverLosesNothing: an operator can have a primary replaced that serves. No commit is lost by that.
func TestFailoverLosesNothing(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.startAll()
		healthy(t, w, 30*time.Second)
		old := w.serving()
		if a := runRequest(t, w, w.nodes[seed%3], cluster.Request{Op: cluster.OpFailover, MayLose: seed%2 == 0}); !a.OK || w.serving() == old {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		healthy(t, w, 30*time.Second)

		w.nodes[(w.serving().idx+1)%3].kill() // without the primary there would be no majority any more
		w.mustRun(t, time.Second)
		if a := runRequest(t, w, w.serving(), cluster.Request{Op: cluster.OpFailover, MayLose: true}); a.OK {
			t.Fatalf("seed %d: a primary steps down that no node can replace: %+v", w.opt.Seed, a)
		}
	}
}

// TestSlowFailoverAsksNothing: all nodes are there, but take seconds to fence. The operator is not told that commits
// may be lost (PROTOCOL 5.9.b).
func TestSlowFailoverAsksNothing(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.startAll()
		healthy(t, w, 30*time.Second)
		began := w.now
		for _, n := range w.nodes {
			n.vol.disk.iops = 1
		}
		if a := runRequest(t, w, w.nodes[seed%3], cluster.Request{Op: cluster.OpFailover}); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		if took := w.now - began; took < 2*time.Second {
			t.Fatalf("seed %d: the failover took only %s", w.opt.Seed, took)
		}
	}
}

// TestSlowTargetTakesOver: the target of a switchover takes seconds to fence, and is heard meanwhile. The election waits for
// it, and does not choose the primary that has just stopped (PROTOCOL 10.1.f).
func TestSlowTargetTakesOver(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.startAll()
		healthy(t, w, 30*time.Second)
		old := w.serving()
		target := w.nodes[(old.idx+1)%3]
		w.mustRun(t, time.Second)
		target.vol.disk.iops = 1
		if a := runRequest(t, w, old, cluster.Request{Op: cluster.OpSwitchover, Target: target.name}); !a.OK || w.serving() != target {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
	}
}

// TestRecover: two of three volumes are lost. The survivor continues alone at an operator's request, with everything
// that it has, and the others join again (PROTOCOL 9.10).
func TestRecover(t *testing.T) {
	for seed := range uint64(11) {
		opt := Options{Seed: seed + 1, Data: 3, Clients: 3}
		if seed >= 8 {
			opt.Mode = cluster.ModeAsync
		}
		w := newWorld(t, opt)
		w.startAll()
		healthy(t, w, 30*time.Second)
		survivor := w.nodes[seed%3]
		id := w.check.newest.ClusterID
		if a := runRequest(t, w, survivor, cluster.Request{Op: cluster.OpRecover, Old: id}); a.OK || !strings.Contains(a.Msg, "majority") {
			t.Fatalf("seed %d: a cluster that works: %+v", w.opt.Seed, a)
		}
		for _, n := range w.nodes {
			if n != survivor {
				n.wipe()
			}
		}
		w.mustRun(t, 5*time.Second)
		at := w.now
		for _, old := range []string{"", "another"} {
			if a := runRequest(t, w, survivor, cluster.Request{Op: cluster.OpRecover, Old: old}); a.OK != (old == "") || !strings.Contains(a.Msg, id) {
				t.Fatalf("seed %d: without the cluster's id: %+v", w.opt.Seed, a)
			}
		}
		w.mayLose = true
		if a := runRequest(t, w, survivor, cluster.Request{Op: cluster.OpRecover, Old: id}); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		if ok, err := w.Until(20*time.Second, func() bool { return w.check.lastAck > at }); err != nil || !ok || w.serving() != survivor {
			t.Fatalf("seed %d: the survivor does not serve: %v\n%s", w.opt.Seed, err, w.Tail())
		}
		for _, n := range w.nodes {
			n.start()
		}
		healthy(t, w, time.Minute)
	}
}
