// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestSwitchoverWaitsForReplay: a target that has all WAL, and much of it to replay, would keep the clients waiting
// (PROTOCOL 10.1.b). The time that it gets begins after the checkpoint.
func TestSwitchoverWaitsForReplay(t *testing.T) {
	l := newPrimary(t)
	const end = 5 * cluster.SegmentBytes
	replayed := func(at cluster.LSN) {
		l.step(Observed{PG: Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 2, LSN: end}, Senders: []cluster.Sender{
			{App: cluster.SyncName("b", 2, 2), Flush: end, Replay: at, State: "streaming"},
		}}})
	}
	replayed(cluster.SegmentBytes)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.m.handover.began -= 2 * targetCatchUpTimeout
	l.finishTask(TaskCheckpoint, Result{})
	if l.step(Tick{}); l.m.handover.phase != handoverCatchUp {
		t.Fatalf("phase %d with a backlog", l.m.handover.phase)
	}
	if replayed(end); l.m.handover.phase != handoverHold {
		t.Fatalf("phase %d without one", l.m.handover.phase)
	}
}

// TestSwitchoverToAReconnectingStandby: a change of the durability set ends all WAL senders. A switchover that is
// requested just then waits for the standby. One that has not streamed for longer is refused at once.
func TestSwitchoverToAReconnectingStandby(t *testing.T) {
	for _, target := range []cluster.NodeName{"b", ""} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		l.observeSenders()
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: target}})
		l.finishTask(TaskCheckpoint, Result{})
		if l.step(Tick{}); l.m.handover.phase != handoverCatchUp {
			t.Fatalf("to %q: phase %d without a stream", target, l.m.handover.phase)
		}
		if l.observeSenders(2); l.m.handover.phase != handoverHold {
			t.Errorf("to %q: phase %d with one", target, l.m.handover.phase)
		}
	}
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.observeSenders(3)
	l.m.peers.get(2).streamedAt -= 2 * targetCatchUpTimeout
	if l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}}); l.m.handover.phase != handoverNone {
		t.Errorf("phase %d for a standby that stopped streaming long ago", l.m.handover.phase)
	}
}

// TestNoSwitchoverToAStart: a standby that streams but accepts no connections would have to restart.
func TestNoSwitchoverToAStart(t *testing.T) {
	l := newPrimary(t)
	p := l.m.peers.get(2)
	before, _ := l.m.whyNotTarget(p, l.m.st.Member(2))
	p.status.Task = string(TaskStartStandby)
	if why, _ := l.m.whyNotTarget(p, l.m.st.Member(2)); why == before || why == "" {
		t.Errorf("%q, and before its start %q", why, before)
	}
}

// TestBlockedStandby: a node whose Postgres rejects replication connections is not a valid target (PROTOCOL 12.2.d).
func TestBlockedStandby(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	if to, why := l.m.chooseTarget("b"); to != 2 {
		t.Fatal(why)
	}
	l.m.peers.get(2).status.Barred = true
	if to, _ := l.m.chooseTarget("b"); to != 0 {
		t.Errorf("the target is %d", to)
	}
}

// passClientHold advances through the phase of a switchover in which gateways queue new clients, and Postgres still
// serves the connected ones (PROTOCOL 10.1.c).
func (l *harness) passClientHold() {
	l.t.Helper()
	if l.m.Service().Writes || !l.m.node.serving || l.latestTask(TaskSwitchover) != nil {
		l.t.Fatalf("gateways are not notified before the stop: %+v", l.m.Service())
	}
	l.now += minClientHold
	l.step(Tick{})
}

// TestSwitchoverWhileSettling: a change of durability waits for a standby, and a switchover is requested. The standby
// may still attach, and the switchover, which cannot begin, is aborted.
func TestSwitchoverWhileSettling(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: l.st.D.Without(3), Rule: "M210"}})
	if l.latestTask(TaskSettle) == nil {
		t.Fatal("the change is not carried out")
	}
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover"}})
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	if l.latestTask(TaskCheckAttach) == nil {
		t.Fatal("the standby that the change waits for may not attach")
	}
	for range 40 {
		l.now += 200 * time.Millisecond
		l.step(Tick{})
		l.grantLeases()
	}
	for _, a := range l.all {
		if x, ok := a.(Answer); ok && !x.Response.OK {
			return
		}
	}
	t.Fatal("the switchover neither begins nor ends")
}

// TestLeaseLostInSwitchover: if Postgres is killed during a switchover, the primary has to step down. Otherwise it would
// neither serve nor let others take over, because its lease is granted again.
func TestLeaseLostInSwitchover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: "b"}})
	l.finishTask(TaskCheckpoint, Result{})
	l.observeSenders(2, 3)
	l.passClientHold()
	if l.latestTask(TaskSwitchover) == nil {
		t.Fatal("no switchover began")
	}
	l.outlastSuspension()
	l.finishTask(TaskKill, Result{})
	l.grantLeases()
	l.step(PromiseSaved{Epoch: 3})
	l.step(Tick{})
	if d := l.m.leader.down; d == nil || !d.Killed { // it is the raft leader itself, so it sends no message
		t.Fatalf("it does not step down: rule %s %s, phase %d", l.m.decision.rule, l.m.decision.Why, l.m.handover.phase)
	}
}

// TestOutageOfHungSwitchover: the history counts the outage from when clients began to wait, long before the election.
func TestOutageOfHungSwitchover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.finishTask(TaskCheckpoint, Result{})
	l.observeSenders(2, 3)
	l.passClientHold()
	if l.latestTask(TaskSwitchover) == nil || l.m.Service().Writes {
		t.Fatal("no switchover began")
	}
	began := l.now
	l.outlastSuspension()
	l.finishTask(TaskKill, Result{})
	l.grantLeases()
	l.step(PromiseSaved{Epoch: 3})
	l.step(Tick{})
	c := l.proposed(isBeginElection)
	if c == nil {
		t.Fatalf("no election begins: rule %s: %s", l.m.leader.rule, l.m.leader.why)
	}
	c.At = l.now.Milliseconds()
	if l.apply(*c); (time.Duration(l.st.Election.Down)*time.Millisecond - began).Abs() > 100*time.Millisecond {
		t.Errorf("the outage counts from %d ms, and the switchover began at %s", l.st.Election.Down, began)
	}
}

// TestNoAttachDuringSwitchover: only the target gets the shutdown record. The other standbys are disconnected
// before the stop, and may not attach again (PROTOCOL 10.1.d).
func TestNoAttachDuringSwitchover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: "b"}})
	prepare := l.latestTask(TaskCheckpoint)
	l.all = nil
	l.step(Done{ID: prepare.ID})
	l.passClientHold()
	var sent []cluster.Incarnation
	for _, a := range l.all {
		switch x := a.(type) {
		case Send:
			if x.Env.Detach != nil {
				sent = append(sent, x.To)
			}
		case Run:
			if x.Task.Kind == TaskSwitchover && (len(sent) != 1 || sent[0] != 3 || !slices.Equal(x.Task.Slots, []string{cluster.SlotName(2)})) {
				t.Fatalf("the stop begins, detached: %v, kept: %s", sent, x.Task.Slots)
			}
		}
	}
	if l.latestTask(TaskSwitchover) == nil {
		t.Fatal("no switchover began")
	}
	l.receive(3, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	no := l.sent(3, func(e cluster.Envelope) bool { return e.Diverged != nil && e.Diverged.Retry })
	if l.latestTask(TaskCheckAttach) != nil || len(no) != 1 {
		t.Fatalf("let in again during the stop: %+v", no)
	}
}

// TestElectionAbortsSwitchover: an election that begins before the switchover has stopped anything ends the switchover,
// and the operator is told.
func TestElectionAbortsSwitchover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: "b"}})
	l.beginElection(cluster.CauseLeaseLapsed)
	if a := l.answers(); len(a) != 1 || a[0].ID != 1 || a[0].OK {
		t.Fatalf("answers %+v, phase %d", a, l.m.handover.phase)
	}
}

// TestHoldWithoutTarget: new clients wait while the target is close behind, and not while a primary that serves waits
// for it.
func TestHoldWithoutTarget(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.finishTask(TaskCheckpoint, Result{})
	l.step(Tick{})
	if l.m.handover.phase != handoverHold {
		t.Fatalf("phase %d", l.m.handover.phase)
	}
	l.observeSenders(3)
	if !l.m.Service().Writes {
		t.Error("new clients wait")
	}
	l.observeSenders(2, 3)
	l.passClientHold()
	if l.latestTask(TaskSwitchover) == nil {
		t.Error("no switchover once the target is back")
	}
}

// TestHoldForTransactions: a planned change waits until the gateways' sessions have ended their transactions, but not
// for long.
func TestHoldForTransactions(t *testing.T) {
	for _, stays := range []bool{false, true} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
		l.finishTask(TaskCheckpoint, Result{})
		l.step(Tick{})
		if s := l.m.Service(); s.Writes || !s.Holds {
			t.Fatalf("gateways receive %+v", s)
		}
		l.step(OpenTransactions{Transactions: 2})
		l.now += minClientHold
		if l.step(Tick{}); l.latestTask(TaskSwitchover) != nil {
			t.Fatal("the transactions are interrupted")
		}
		if stays {
			l.now += maxClientHold
			l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true}})
		} else {
			l.step(OpenTransactions{})
		}
		if l.latestTask(TaskSwitchover) == nil {
			t.Errorf("no switchover, although the transactions stay open: %v", stays)
		}
	}
}
