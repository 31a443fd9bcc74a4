// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestNoSessionAtPromotion: nothing is promoted before the gate is closed. A session that survived the promotion could
// write before admission (PROTOCOL 5.6.a).
func TestNoSessionAtPromotion(t *testing.T) {
	l, r := newReportingStandby(t, spaceWith(5000, 0))
	other := r
	other.Inc, other.Boot = 3, bootOf(3)
	l.apply(cluster.Command{Elect: &cluster.Elect{
		Epoch: 3, Election: l.st.Election.Index, Candidate: 2, Reports: []cluster.Report{r, other}, Wait: cluster.WaitLease, Rule: "F250",
	}})
	l.grantLeases()
	first := l.latestTask(TaskCloseGate)
	if first == nil || l.latestTask(TaskPromote) != nil {
		t.Fatalf("gate %+v, promotion %+v", first, l.latestTask(TaskPromote))
	}
	l.step(Done{ID: first.ID, Err: errors.New("the probe got no answer")})
	l.now += maxRetryDelay
	l.step(Tick{})
	l.grantLeases()
	l.step(Tick{})
	if again := l.latestTask(TaskCloseGate); again.ID == first.ID || l.latestTask(TaskPromote) != nil {
		t.Fatalf("after a failure: gate %+v, promotion %+v", again, l.latestTask(TaskPromote))
	}
	if l.finishTask(TaskCloseGate, Result{}); l.latestTask(TaskPromote) == nil {
		t.Fatalf("no promotion; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	if p := l.latestTask(TaskPromote); len(p.Lineage) == 0 { // WAL of other timelines is moved aside first (5.5.f)
		t.Errorf("%+v", p)
	}
}

// TestHalfClosedGate: a node was elected, its gate was not seen closed in time, and then another node is elected. As a
// standby, it has to let readers in again (PROTOCOL 5.6.a).
func TestHalfClosedGate(t *testing.T) {
	l, r := newReportingStandby(t, spaceWith(5000, 0))
	elect := func(epoch cluster.Epoch, who cluster.Incarnation) {
		r.Election, r.Promise = l.st.Election.Index, epoch
		other := r
		other.Inc, other.Boot = 3, bootOf(3)
		l.apply(cluster.Command{Elect: &cluster.Elect{
			Epoch: epoch, Election: l.st.Election.Index, Candidate: who, Reports: []cluster.Report{r, other}, Wait: cluster.WaitLease, Rule: "F250",
		}})
	}
	elect(3, 2)
	l.grantLeases()
	l.step(Done{ID: l.latestTask(TaskCloseGate).ID, Err: errors.New("the probe got no answer")})
	l.beginElection(cluster.CauseLeaseLapsed)
	elect(4, 3)
	if l.step(Tick{}); l.latestTask(TaskOpenGate) == nil {
		t.Fatalf("the gate is not reopened; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

// TestFullLockTableBlocksReaders: a standby whose lock table is full closes its gate, and opens it only later
// (PROTOCOL 12.12).
func TestFullLockTableBlocksReaders(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.m.pg.Running = true
	l.m.onTaskDone(Done{Result: Result{NoLocks: true}})
	if !l.m.tasks.inBackground(TaskCloseGate) || !l.m.View().Shut {
		t.Fatal("the gate stays open")
	}
	l.m.node.gate = gateClosed
	if l.m.openGate(); l.m.tasks.inBackground(TaskOpenGate) {
		t.Fatal("it opens at once")
	}
	l.m.now += readerBlockTime
	if l.m.openGate(); !l.m.tasks.inBackground(TaskOpenGate) || l.m.View().Shut {
		t.Error("it stays closed")
	}
}
