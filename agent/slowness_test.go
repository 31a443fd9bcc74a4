// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// fencedIn is a standby whose fence has timed out once, and has succeeded this long after the election began.
func fencedIn(t *testing.T, took time.Duration) *harness {
	l := newStandby(t)
	l.beginElection(cluster.CauseEvidence)
	began := l.now
	l.step(PromiseSaved{Epoch: 3})
	l.step(Done{ID: l.latestTask(TaskFence).ID, Err: context.DeadlineExceeded})
	l.now = began + took - time.Millisecond
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	return l
}

// TestSlowFence: a slow fence lengthens this node's timeouts and slows its beat, for a bounded time (PROTOCOL 5.13).
func TestSlowFence(t *testing.T) {
	if l := fencedIn(t, minSlowness-time.Millisecond); l.m.Pace() != (Pace{Beat: Beat}) || l.m.Status().SlowMS != 0 {
		t.Errorf("after a quick fence: %+v", l.m.Pace())
	}
	const took = 2 * time.Second
	l := fencedIn(t, took)
	if l.m.Pace() != (Pace{Beat: SlowBeat, Doubt: 2 * took}) || l.m.Status().SlowMS != took.Milliseconds() ||
		l.m.taskLimit(Task{Kind: TaskCloseGate, Limit: gateTimeout}) != gateTimeout+2*took {
		t.Errorf("after a slow fence: %+v, %d ms", l.m.Pace(), l.m.Status().SlowMS)
	}
	if l.beats(slownessLasts*took+time.Second, false, false); l.m.Pace() != (Pace{Beat: Beat}) {
		t.Errorf("much later: %+v", l.m.Pace())
	}
}

// TestSlowWinnerIsKept: the time for a promotion begins only when a slow node could have finished it.
func TestSlowWinnerIsKept(t *testing.T) {
	for slowness, want := range map[time.Duration]time.Duration{0: 0, 2 * time.Second: 40 * time.Second, time.Hour: slowPromotion * maxSlowness} {
		l := newStandby(t)
		l.m.st.Phase = cluster.PhasePromoting
		l.m.leader.becomeLeader(l.m.now)
		l.m.leader.hasServed = false
		var v *cluster.LeaderView
		for range 300 {
			l.m.now += time.Second
			p := l.m.peers.get(1)
			p.status, p.statusAt = &cluster.Status{SlowMS: slowness.Milliseconds()}, l.m.now
			v = l.m.leaderView()
		}
		if (v.Replayed - want).Abs() > time.Second {
			t.Errorf("with a fence of %s the first %s do not count, want %s", slowness, v.Replayed, want)
		}
	}
}
