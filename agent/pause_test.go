// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func isPause(c cluster.Command) bool { return c.Pause != nil }

func isBeginElection(c cluster.Command) bool { return c.BeginElection != nil }

// TestPauseAndResume: any node takes the request, and answers when the log has it. It proposes the request once to each
// leader, because a late copy would undo the next request.
func TestPauseAndResume(t *testing.T) {
	l := newHarness(t, 3, healthyState(), nil)
	for _, on := range []bool{true, false} {
		op := map[bool]cluster.Op{true: cluster.OpPause, false: cluster.OpResume}[on]
		l.all = nil
		l.step(Requested{Request: cluster.Request{ID: 1, Op: op}})
		c := l.proposed(isPause)
		if c == nil || c.Pause.Paused != on || len(l.answers()) != 0 {
			t.Fatalf("%s: proposed %+v, answers %+v", op, c, l.answers())
		}
		l.all = nil
		l.now += time.Second
		if l.step(Tick{}); l.proposed(isPause) != nil {
			t.Errorf("%s: proposed again to the same leader", op)
		}
		if l.step(RaftChanged{Term: l.m.term + 1, Leader: 2}); l.proposed(isPause) == nil {
			t.Errorf("%s: not proposed to the next leader", op)
		}
		l.apply(*c)
		if a := l.answers(); len(a) != 1 || !a[0].OK || a[0].ID != 1 {
			t.Fatalf("%s: answers %+v", op, a)
		}
		l.step(Requested{Request: cluster.Request{ID: 2, Op: op}})
		if a := l.answers(); len(a) != 2 || !a[1].OK {
			t.Errorf("%s again: answers %+v", op, a)
		}
	}
	l.step(RaftChanged{Term: 9})
	l.step(Requested{Request: cluster.Request{ID: 3, Op: "pause"}})
	l.now += requestTimeout + time.Second
	l.step(Tick{})
	if a := l.answers(); a[len(a)-1].ID != 3 || a[len(a)-1].OK {
		t.Errorf("without a leader: answers %+v", a)
	}
}

// newPausedNode is node self in a paused cluster that has lost its primary, a.
func newPausedNode(t *testing.T, self, leader cluster.Incarnation) *harness {
	st := healthyState()
	st.Paused = true
	l := newHarness(t, self, st, nil)
	l.step(RaftChanged{Term: 2, Leader: leader})
	l.step(LinkDown{Inc: 1, Out: true})
	l.step(LinkDown{Inc: 1})
	for range 40 { // longer than any lease, and than the node's own grants
		l.now += 100 * time.Millisecond
		for _, i := range []cluster.Incarnation{2, 3} {
			if i != self {
				l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFenced, Epoch: 2, Eligible: true, Known: true, GrantAgeMS: 5000}})
			}
		}
	}
	if l.proposed(isBeginElection) != nil {
		t.Fatal("a paused cluster elects by itself")
	}
	return l
}

// TestSwitchoverWithoutPrimary: in a paused cluster that has lost its primary, an operator can have the next one
// elected from any node (PROTOCOL 5.1.d).
func TestSwitchoverWithoutPrimary(t *testing.T) {
	l := newPausedNode(t, 2, 2)
	l.step(Requested{Request: cluster.Request{ID: 7, Op: "switchover", Target: "x"}})
	if a := l.answers(); len(a) != 1 || a[0].OK {
		t.Fatalf("to nobody: answers %+v", a)
	}
	l.step(Requested{Request: cluster.Request{ID: 8, Op: "switchover", Target: "c"}})
	c := l.proposed(isBeginElection)
	if c == nil || !c.BeginElection.Cause.ByOperator() || c.BeginElection.Target != 3 {
		t.Fatalf("proposed %+v; answers %+v", c, l.answers())
	}
	l.step(Requested{Request: cluster.Request{ID: 10, Op: "switchover"}})
	if a := l.answers(); a[len(a)-1].ID != 10 || a[len(a)-1].OK {
		t.Errorf("a second request replaces the first, which is never answered: %+v", a)
	}
	// The old primary reports that it has stepped down. That must not replace the operator's request.
	l.receive(1, cluster.Envelope{PgDown: &cluster.PgDown{Epoch: 2, Cause: cluster.CausePgDown, Why: "postgres is down"}})
	l.all = nil
	l.now += time.Second
	if l.step(Tick{}); l.proposed(isBeginElection) == nil {
		t.Error("the request is dropped before it is committed")
	}

	other := newPausedNode(t, 3, 2)
	other.step(Requested{Request: cluster.Request{ID: 9, Op: "switchover"}})
	if len(other.sent(2, func(e cluster.Envelope) bool { return e.Request != nil })) != 1 {
		t.Errorf("a request made on another node is not forwarded to the leader: answers %+v", other.answers())
	}
	l = newPausedNode(t, 2, 2)
	l.receive(3, cluster.Envelope{Request: &cluster.Request{ID: 9, Op: "switchover"}})
	if l.proposed(isBeginElection) == nil {
		t.Error("the leader does not execute a forwarded request")
	}
}

// TestPausedPrimaryStartsAgain: while failover is paused nobody else takes over, so a primary whose Postgres has
// crashed starts it again (PROTOCOL 5.1.b).
func TestPausedPrimaryStartsAgain(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{Pause: &cluster.Pause{Paused: true}})
	l.all = nil
	l.step(Exited{Why: "signal 9"})
	l.finishTask(TaskKill, Result{})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	for range 5 {
		l.now += 200 * time.Millisecond
		l.step(Tick{})
		l.grantLeases()
	}
	if l.latestTask(TaskStartPrimary) == nil {
		t.Fatalf("it is not started again: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

func TestResumeWhilePartitioned(t *testing.T) {
	l := newHarness(t, 3, healthyState(), nil)
	l.step(RaftChanged{Term: l.m.term + 1})
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpResume}})
	l.now += requestTimeout + time.Second
	if l.step(Tick{}); len(l.answers()) != 1 || l.answers()[0].OK {
		t.Errorf("answers %+v", l.answers())
	}
}

// TestPausedPrimaryStopsInPlace: while failover is paused, only `pgquorum switchover` changes the primary
// (PROTOCOL 10.2).
func TestPausedPrimaryStopsInPlace(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{Pause: &cluster.Pause{Paused: true}})
	l.step(StopRequested{})
	if l.latestTask(TaskCheckpoint) != nil || l.latestTask(TaskStop) == nil {
		t.Errorf("it switches over: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}
