// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestNothingMovesAfterTheReport: after its report, a node's WAL changes only by a catch-up that this election has
// requested, until an Elect is applied (PROTOCOL 5.2.g).
func TestNothingMovesAfterTheReport(t *testing.T) {
	l := newStandby(t)
	l.beginElection(cluster.CauseLeaseLapsed)
	l.step(PromiseSaved{Epoch: 3})
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
	if r := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil && e.Report.Known }); len(r) != 1 {
		t.Fatalf("no report; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	last := l.latestTaskID()
	quiet := func(after string) {
		t.Helper()
		for range 30 {
			l.now += 100 * time.Millisecond
			l.step(Tick{})
			for i := range l.st.Members {
				if l.sent(cluster.Incarnation(i+1), func(e cluster.Envelope) bool { return e.Attach != nil }) != nil {
					t.Fatalf("%s: asks %d to attach", after, i+1)
				}
			}
		}
		if n := l.latestTaskID(); n != last {
			t.Fatalf("%s: task %d begins after task %d; rule %s: %s", after, n, last, l.m.decision.rule, l.m.decision.Why)
		}
	}
	quiet("its report")
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	quiet("a late answer from the old primary")
	end := cluster.Position{Timeline: 2, LSN: 0x4000}
	l.receive(1, cluster.Envelope{CatchUp: &cluster.CatchUp{Election: l.st.Election.Index - 1, Donor: 3, End: end}})
	quiet("a catch-up of another election")
	l.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "x", Election: l.st.Election.Index}})
	quiet("an upstream that was not requested")
	l.receive(1, cluster.Envelope{CatchUp: &cluster.CatchUp{Election: l.st.Election.Index, Donor: 3, End: end}})
	l.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "x", Election: l.st.Election.Index}})
	if o := l.latestTask(TaskSetUpstream); o.ID <= last || o.App != "x" {
		t.Fatalf("the requested catch-up: %+v", o)
	}
}

// TestReportAfterThePromise: a node reports nothing before its promise is durable (PROTOCOL 1.7, 4.3).
func TestReportAfterThePromise(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	reports := func() int { return len(l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })) }
	l.beginElection(cluster.CauseLeaseLapsed)
	if n := reports(); n != 0 {
		t.Fatalf("%d reports without a promise", n)
	}
	l.now += time.Second
	if l.step(Tick{}); reports() != 0 {
		t.Fatal("reported without a promise")
	}
	if l.step(PromiseSaved{Epoch: 3}); reports() != 1 {
		t.Fatalf("not reported; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

// TestKilledPromotionHasNoPosition: a promotion that is killed may have written WAL, so the position from before it
// does not count. The files are read again first (PROTOCOL 5.2.f).
func TestKilledPromotionHasNoPosition(t *testing.T) {
	l, _ := newPromotingStandby(t, SpaceSeen{})
	l.outlastSuspension()
	kill := l.latestTask(TaskKill)
	if kill == nil {
		t.Fatal("not killed")
	}
	l.step(Killed{ID: kill.ID})
	l.beginElection(cluster.CauseTimeout)
	l.step(PromiseSaved{Epoch: 4})
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 || got[0].Report.Known {
		t.Fatalf("reports %+v; rule %s: %s", got, l.m.decision.rule, l.m.decision.Why)
	}
}

// TestForeignDataStillVotes: a node with data of another cluster still promises and reports, so that it counts for a
// majority. Its position is unknown, and it cannot win (PROTOCOL 5.2, 5.2.f, 9.11).
func TestForeignDataStillVotes(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Promise = 3 })
	l.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: 8, DiskTL: 9, HighestTL: 9, Known: true, Position: cluster.Position{Timeline: 9, LSN: 0x9000},
	})
	if l.m.decision.rule != "R150" || l.m.Status().Known || l.m.Status().Eligible {
		t.Fatalf("rule %s, status %+v", l.m.decision.rule, l.m.Status())
	}
	l.beginElection(cluster.CauseLeaseLapsed)
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 {
		t.Fatalf("%d reports; rule %s: %s", len(got), l.m.decision.rule, l.m.decision.Why)
	}
	if r := got[0].Report; r.Known || r.Eligible || r.Promise < l.st.Election.Epoch {
		t.Fatalf("%+v", r)
	}
}

// TestWrittenOutside: data on which a server ran outside the cluster is neither elected nor overwritten
// (PROTOCOL 9.11).
func TestWrittenOutside(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Promise = 3 })
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskOutside})
	if l.m.decision.rule != "R155" || l.m.Status().Eligible || l.latestTask(TaskClone) != nil {
		t.Fatalf("rule %s, status %+v", l.m.decision.rule, l.m.Status())
	}
	l.beginElection(cluster.CauseLeaseLapsed)
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 || got[0].Report.Known {
		t.Fatalf("%+v; rule %s", got, l.m.decision.rule)
	}
}

// TestOwnReportCountsAtOnce: the raft leader's own report may be the last one that it needs. It elects in the same
// step.
func TestOwnReportCountsAtOnce(t *testing.T) {
	l := newStandby(t)
	l.step(RaftChanged{Term: 2, Leader: 2})
	l.beginElection(cluster.CausePgDown)
	l.step(PromiseSaved{Epoch: 3})
	end := cluster.Position{Timeline: 2, LSN: 0x3000}
	for _, i := range []cluster.Incarnation{1, 3} {
		l.receive(i, cluster.Envelope{Report: &cluster.Report{
			Inc: i, Boot: bootOf(i), Election: l.st.Election.Index, Promise: 3, Known: true, Position: end, HighestTL: 2, Killed: i == 1,
		}})
	}
	got := l.finishTask(TaskFence, Result{Known: true, Position: end, HighestTL: 2})
	if !slices.ContainsFunc(got, func(a Action) bool { p, ok := a.(Propose); return ok && p.Command.Elect != nil }) {
		t.Fatalf("rule %s: %s", l.m.leader.rule, l.m.leader.why)
	}
}
