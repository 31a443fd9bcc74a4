// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// xactStatusRequest asks for the status of a transaction.
func xactStatusRequest(id uint64) cluster.Request {
	return cluster.Request{ID: id, Op: cluster.OpTransaction, Transaction: "0/1517210-725-ab5d9044-1bdf-4202-896f-75e68e777938"}
}

// TestXactStatusOnPrimary: what a primary has read counts only if it serves afterwards. Otherwise the next one may have
// another history (PROTOCOL 17.4).
func TestXactStatusOnPrimary(t *testing.T) {
	committed := Result{Fate: cluster.XactStatus{Known: true, Committed: true}}
	for name, c := range map[string]struct {
		meanwhile func(l *harness)
		want      cluster.Response
	}{
		"keeps serving": {func(*harness) {}, cluster.Response{ID: 7, OK: true, Msg: "committed", Outcome: cluster.OutcomeDone}},
		"an election":   {func(l *harness) { l.beginElection(cluster.CauseOperator) }, cluster.Response{ID: 7, Msg: msgNoPrimary, Outcome: cluster.OutcomeUnknown}},
		"no lease":      {func(l *harness) { l.now += 3 * time.Second }, cluster.Response{ID: 7, Msg: msgNoPrimary, Outcome: cluster.OutcomeUnknown}},
	} {
		l := newPrimary(t)
		l.step(Requested{Request: xactStatusRequest(7)})
		if task := l.latestTask(TaskXactStatus); task == nil || task.Transaction.XID != 725 {
			t.Fatalf("%s: the task is %+v", name, task)
		}
		c.meanwhile(l)
		l.finishTask(TaskXactStatus, committed)
		if a := l.answers(); len(a) != 1 || a[0] != c.want {
			t.Errorf("%s: %+v", name, a)
		}
	}
	l := newPrimary(t)
	l.receive(2, cluster.Envelope{Request: &cluster.Request{ID: 8, Op: cluster.OpTransaction, Transaction: xactStatusRequest(8).Transaction}})
	l.step(Done{ID: l.latestTask(TaskXactStatus).ID, Err: errors.New("secret")})
	got := l.sent(2, func(e cluster.Envelope) bool { return e.Response != nil })
	if len(got) != 1 || got[0].Response.ID != 8 || got[0].Response.OK || got[0].Response.Msg == "secret" {
		t.Errorf("to another node: %+v", got)
	}
}

// TestXactStatusIsForwarded: any other node forwards the request, once, and answers at once when there is no primary.
func TestXactStatusIsForwarded(t *testing.T) {
	l := newStandby(t)
	asks := func(e cluster.Envelope) bool { return e.Request != nil }
	l.step(Requested{Request: xactStatusRequest(7)})
	if got := l.sent(1, asks); len(got) != 1 || got[0].Request.Transaction != xactStatusRequest(7).Transaction || len(l.answers()) != 0 {
		t.Fatalf("sent %+v, answers %+v", got, l.answers())
	}
	l.receive(3, cluster.Envelope{Request: &cluster.Request{ID: 8, Op: cluster.OpTransaction, Transaction: xactStatusRequest(8).Transaction}})
	if got := l.sent(1, asks); len(got) != 0 {
		t.Errorf("forwarded again: %+v", got)
	}
	l.beginElection(cluster.CauseOperator)
	l.step(Requested{Request: xactStatusRequest(9)})
	l.step(Requested{Request: cluster.Request{ID: 10, Op: cluster.OpTransaction, Transaction: "725"}})
	if a := l.answers(); len(a) != 2 || a[0] != (cluster.Response{ID: 9, Msg: msgNoPrimary, Outcome: cluster.OutcomeUnknown}) || a[1].ID != 10 || a[1].OK {
		t.Errorf("answers %+v", a)
	}
}

// TestXactStatusFlood: however many clients ask, the primary looks up one transaction at a time for each node, and for
// none while it switches over.
func TestXactStatusFlood(t *testing.T) {
	l := newPrimary(t)
	count := func() (n int) {
		for _, r := range l.m.tasks.background {
			if r.Kind == TaskXactStatus {
				n++
			}
		}
		return n
	}
	for id := range uint64(100) {
		l.step(Requested{Request: xactStatusRequest(id)})
	}
	if a := l.answers(); count() != 1 || len(a) != 99 || a[0] != (cluster.Response{ID: 1, Msg: msgXactLookupBusy, Outcome: cluster.OutcomeUnknown}) {
		t.Errorf("%d tasks, and %d answers", count(), len(a))
	}
	r := xactStatusRequest(100)
	l.receive(2, cluster.Envelope{Request: &r})
	if count() != 2 {
		t.Errorf("%d tasks when another node asks", count())
	}

	l = newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.step(Requested{Request: xactStatusRequest(2)})
	if a := l.answers(); len(a) != 1 || a[0] != (cluster.Response{ID: 2, Msg: msgNoPrimary, Outcome: cluster.OutcomeUnknown}) {
		t.Errorf("during a switchover: %+v", a)
	}
}
