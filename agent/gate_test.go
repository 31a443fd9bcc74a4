// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestNoSessionAtPromotion: nothing is promoted before the gate is closed. A session that survived the promotion could write
// before admission (PROTOCOL 5.6.a).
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
		t.Fatalf("no promotion; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	if p := l.latestTask(TaskPromote); len(p.Lineage) == 0 { // WAL of other timelines is moved aside first (5.5.f)
		t.Errorf("%+v", p)
	}
}

// TestHalfClosedGate: a node was elected, its gate was not seen closed in time, and then another node is elected. As a standby, it has to let
// readers in again (PROTOCOL 5.6.a).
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
		t.Fatalf("the gate stays as it is; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
}

// TestAdmissionTellsItsTimings: the record of a change of primary has the durations of its steps (I10).
func TestAdmissionTellsItsTimings(t *testing.T) {
	l := newPrimary(t)
	for _, a := range l.all {
		if p, ok := a.(Propose); ok && p.Command.Admitted != nil {
			var names []string
			for _, d := range p.Command.Admitted.Timings {
				names = append(names, d.Name)
			}
			if p.Command.Admitted.From != 1 || !slices.Contains(names, string(TaskPrimary)) || !slices.Contains(names, string(TaskAdmit)) {
				t.Fatalf("%+v", p.Command.Admitted)
			}
			return
		}
	}
	t.Fatal("the admission is not recorded")
}
