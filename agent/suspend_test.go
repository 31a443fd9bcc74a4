// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// outlastSuspension lets the lease lapse, and no majority renew it.
func (l *harness) outlastSuspension() {
	l.now = max(l.now, l.m.watchdog.deadline)
	l.step(Tick{})
	l.now += cluster.SuspendLimit
	l.step(Tick{})
}

// newSuspendedPrimary is a primary whose lease has just lapsed. Its earlier actions are forgotten.
func newSuspendedPrimary(t *testing.T) *harness {
	t.Helper()
	l := newPrimary(t)
	deadline := l.m.watchdog.deadline
	l.now, l.all = deadline, nil
	if l.step(Tick{}); !slices.ContainsFunc(l.out, func(a Action) bool { d, ok := a.(Deadline); return ok && d.At == deadline }) {
		t.Fatal("PID 1 leaves the suspension to the watchdog")
	}
	return l
}

// TestSuspendedPrimaryGoesOn: a majority that renews the same epoch ends the suspension, and nothing else has happened
// to Postgres (PROTOCOL 4.5.d).
func TestSuspendedPrimaryGoesOn(t *testing.T) {
	l := newSuspendedPrimary(t)
	l.now += cluster.SuspendLimit - time.Second
	l.step(Unanswered{For: time.Minute})
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	polled, _ := l.m.PollInterval()
	if s := l.m.Status(); polled || l.m.Service().Writes || l.m.View().Serving() || s.StuckWhy != "" || troubleOf(s) == "" || l.m.watchdog.deadline > l.now {
		t.Fatalf("while suspended: polled %v, service %+v, status %+v", polled, l.m.Service(), s)
	}
	if id := l.latestTaskID(); id != 0 {
		t.Fatalf("task %d begins on a suspended Postgres", id)
	}
	l.grantLeases()
	if !l.m.Service().Writes || l.m.watchdog.deadline <= l.now || l.latestTask(TaskKill) != nil {
		t.Fatalf("after the renewal: %+v, deadline %s at %s", l.m.Service(), l.m.watchdog.deadline, l.now)
	}
	l.step(Observed{PG: Facts{ReadWrite: true, Stuck: cluster.SuspendLimit}})
	if got := l.m.Status().StuckMS; got > 1100 {
		t.Errorf("its suspension counts as %d ms of blocked commits", got)
	}
}

// TestHungDiskStaysTheReason: the status blames the disk even if Postgres answers no poll, and still does after the others
// have ended the lease.
func TestHungDiskStaysTheReason(t *testing.T) {
	l := newPrimary(t)
	l.step(Unanswered{For: 4 * time.Second, Hung: 3 * time.Second})
	if got := troubleOf(l.m.Status()); got != "the disk has not responded for 3 s" {
		t.Fatalf("without an answer, the trouble is %q", got)
	}
	l.outlastSuspension()
	if got := troubleOf(l.m.Status()); !l.m.suspended() || got != "the disk has not responded for 13 s" {
		t.Errorf("suspended: %t, and the trouble is %q", l.m.suspended(), got)
	}
}

// TestSuspendedPrimaryIsKilled: when its epoch cannot go on. A grant that was on its way does not continue it then.
func TestSuspendedPrimaryIsKilled(t *testing.T) {
	for what, happen := range map[string]func(*harness){
		"the limit":   func(l *harness) { l.now += cluster.SuspendLimit; l.step(Tick{}) },
		"an election": func(l *harness) { l.beginElection(cluster.CauseLeaseLapsed) },
		"a promise":   func(l *harness) { l.receive(2, cluster.Envelope{Refuse: &cluster.Refuse{Epoch: 2, Promise: 3}}) },
		"no watchdog": func(l *harness) { l.step(WatchdogChanged{}) },
		"the last node stops": func(l *harness) {
			l.step(LinkDown{Inc: 2, Boot: bootOf(2)})
			l.step(LinkDown{Inc: 3, Boot: bootOf(3)})
			l.step(StopRequested{})
		},
	} {
		l := newSuspendedPrimary(t)
		if l.receive(2, cluster.Envelope{Refuse: &cluster.Refuse{Epoch: 2, Promise: 2}}); l.latestTask(TaskKill) != nil {
			t.Fatal("killed by the refusal of a voter that has just started")
		}
		if happen(l); l.latestTask(TaskKill) == nil {
			t.Errorf("%s: not killed", what)
		}
		if l.grantLeases(); l.m.watchdog.deadline > l.now {
			t.Errorf("%s: continued", what)
		}
	}
}

// TestGrantAfterTheDeadline: the watchdog has suspended Postgres while PID 1 did not run, even if the first event
// afterwards brings a lease. Postgres did not hang meanwhile.
func TestGrantAfterTheDeadline(t *testing.T) {
	l := newPrimary(t)
	l.now += time.Second
	l.step(Tick{})
	g := cluster.Grant(*l.sent(2, func(e cluster.Envelope) bool { return e.Renew != nil })[0].Renew)
	l.now = l.m.watchdog.deadline
	l.receive(2, cluster.Envelope{Grant: &g})
	var deadlines []time.Duration
	for _, a := range l.out {
		if d, ok := a.(Deadline); ok {
			deadlines = append(deadlines, d.At)
		}
	}
	if len(deadlines) != 2 || deadlines[0] > l.now || deadlines[1] <= l.now {
		t.Errorf("deadlines %v at %s", deadlines, l.now)
	}
}
