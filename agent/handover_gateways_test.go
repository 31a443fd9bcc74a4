// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestSwitchoverAwaitsGateways: the primary serves on while gateways log in at the target, for as long as they advance.
// Then it gives transactions the requested time (PROTOCOL 10.1.h, 10.1.c).
func TestSwitchoverAwaitsGateways(t *testing.T) {
	l := newPrimary(t)
	pass := func(d time.Duration, e OpenTransactions) {
		l.step(e)
		for end := l.now + d; l.now < end; l.now += Beat {
			l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true}})
			l.grantLeases()
		}
	}
	l.observeSenders(2, 3)
	l.step(OpenTransactions{Unprepared: 4})
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b", DrainMS: 3000}})
	for left := 3; left > 0; left-- {
		pass(2*time.Second, OpenTransactions{Unprepared: left})
	}
	if s := l.m.Service(); !s.Writes || s.Next != "b" || l.m.handover.phase != handoverPrepare {
		t.Fatalf("phase %d, and gateways receive %+v", l.m.handover.phase, s)
	}
	stuck := OpenTransactions{Unprepared: 1, Transactions: 1}
	pass(2*time.Second, stuck)
	l.finishTask(TaskCheckpoint, Result{})
	pass(2*time.Second, stuck)
	if s := l.m.Service(); !s.Holds || s.DrainMS != 3000 {
		t.Fatalf("gateways receive %+v", s)
	}
	if pass(2*time.Second, stuck); l.latestTask(TaskSwitchover) == nil {
		t.Error("no switchover after the drain")
	}
}

// TestPlannedStopIsReported: gateways hear where a primary's WAL ends, unless it was killed (PROTOCOL 16.13.b).
func TestPlannedStopIsReported(t *testing.T) {
	for _, orderly := range []bool{true, false} {
		l := newPrimary(t)
		serving, end := l.m.Service(), cluster.Position{Timeline: 3, LSN: 1 << 30}
		l.m.handover.onStopped(l.m, serving.Epoch, Result{Known: true, Position: end, Orderly: orderly})
		var want view.PlannedStop
		if orderly {
			want = view.PlannedStop{Epoch: serving.Epoch, Run: serving.Run, End: end}
		}
		if got := l.m.Service(); serving.Run == 0 || got.Run != 0 || got.Stopped != want {
			t.Errorf("orderly %t: gateways receive %+v, and then %+v", orderly, serving, got)
		}
	}
}
