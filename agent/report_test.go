// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestForeignDataStillVotes: a node with data of another cluster still promises and reports, so that it counts for a majority.
// Its position is unknown, and it cannot win (PROTOCOL 5.2, 5.2.f, 9.11).
func TestForeignDataStillVotes(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Promise = 3 })
	l.finishTask(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 8, DiskTL: 9, HighestTL: 9, Known: true, Position: cluster.Position{Timeline: 9, LSN: 0x9000},
	})
	if l.m.rule != "R150" || l.m.Status().Known || l.m.Status().Eligible {
		t.Fatalf("rule %s, status %+v", l.m.rule, l.m.Status())
	}
	l.beginElection(cluster.CauseLeaseLapsed)
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 {
		t.Fatalf("%d reports; rule %s: %s", len(got), l.m.rule, l.m.decision.Why)
	}
	if r := got[0].Report; r.Known || r.Eligible || r.Promise < l.st.Election.Epoch {
		t.Fatalf("%+v", r)
	}
}

// TestSettleKnowsWhereItComesFrom: a change from k = 0 or from async mode waits for more than the barrier (PROTOCOL 3.3.e,
// 3.3.f).
func TestSettleKnowsWhereItComesFrom(t *testing.T) {
	l := newPrimary(t)
	d := l.st.D
	d.Mode = cluster.ModeAsync
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: d, Rule: "M320"}})
	if s := l.latestTask(TaskSettle); s == nil || s.FromAsync || s.FromZero {
		t.Fatalf("to async: %+v", s)
	}
	l.finishTask(TaskSettle, Result{})
	l.apply(cluster.Command{SettleD: &cluster.SettleD{Epoch: 2, From: 1, X: d}})
	d.Mode = cluster.ModeQuorum
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: d, Rule: "M320"}})
	if s := l.latestTask(TaskSettle); s == nil || !s.FromAsync || s.FromZero {
		t.Fatalf("from async: %+v", s)
	}
}

// TestSettleFromNobody: while k was 0, no commit waited for other nodes (PROTOCOL 3.3.e).
func TestSettleFromNobody(t *testing.T) {
	st := healthyState()
	st.D = cluster.Durability{Set: []cluster.Incarnation{1}, Mode: cluster.ModeQuorum}
	l := newHarness(t, 1, st, func(o *Options) { o.LastServed = true })
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.grantLeases()
	l.finishTask(TaskPrimary, Result{Flush: 0x3100})
	l.finishTask(TaskAdmit, Result{})
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: cluster.Durability{Set: []cluster.Incarnation{1, 2}, K: 1, Mode: cluster.ModeQuorum}, Rule: "M320"}})
	if s := l.latestTask(TaskSettle); s == nil || !s.FromZero || len(s.Settings.Names) != 1 {
		t.Fatalf("rule %s, %+v", l.m.rule, s)
	}
}

// TestNoCatchUpBehindAnElect: while an Elect may still be committed, no node is sent to catch up: its new report would differ
// from the one in the Elect (PROTOCOL 5.2.g).
func TestNoCatchUpBehindAnElect(t *testing.T) {
	l := newStandby(t)
	l.step(RaftChanged{Term: 2, Leader: 2})
	l.beginElection(cluster.CauseLeaseLapsed)
	l.step(PromiseSaved{Epoch: 3})
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
	report := cluster.Report{
		Inc: 3, Boot: bootOf(3), Election: l.st.Election.Index, Promise: 3, Known: true,
		Position: cluster.Position{Timeline: 2, LSN: 0x2000}, HighestTL: 2,
	}
	l.receive(3, cluster.Envelope{Report: &report})
	wait := func(d time.Duration) {
		l.now += d
		l.step(Tick{})
	}
	elects := func() bool {
		return slices.ContainsFunc(l.all, func(a Action) bool { p, ok := a.(Propose); return ok && p.Command.Elect != nil })
	}
	for i := 0; i < 40 && !elects(); i++ {
		wait(100 * time.Millisecond)
	}
	if !elects() {
		t.Fatalf("nobody is elected; rule %s: %s", l.m.leadRule, l.m.leadWhy)
	}
	better := report
	better.Position.LSN = 0x3800 // and it may not win
	l.receive(3, cluster.Envelope{Report: &better})
	if wait(electCommitWait / 2); l.m.leadRule != "F260" || l.m.node.catchUp != nil {
		t.Fatalf("behind an Elect: rule %s: %s, %+v", l.m.leadRule, l.m.leadWhy, l.m.node.catchUp)
	}
	if wait(electCommitWait); l.m.node.catchUp == nil {
		t.Fatalf("not sent to catch up; rule %s: %s", l.m.leadRule, l.m.leadWhy)
	}
}

// TestDonorThatHasNothing: a taker that gets no WAL from its donor is not sent there for ever, because the donor may have lost
// it. If the others hold all acknowledged commits, one of them is elected (decision 0012).
func TestDonorThatHasNothing(t *testing.T) {
	l := newStandby(t)
	l.st = l.st.Clone()
	l.st.D.Set = []cluster.Incarnation{1, 2}
	l.step(RaftChanged{Term: 2, Leader: 2})
	l.beginElection(cluster.CausePgDown)
	l.step(PromiseSaved{Epoch: 3})
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
	for inc, lsn := range map[cluster.Incarnation]cluster.LSN{1: 0x3000, 3: 0x4000} { // 3 is ahead, and no candidate: outside Set
		l.receive(inc, cluster.Envelope{Report: &cluster.Report{
			Inc: inc, Boot: bootOf(inc), Election: l.st.Election.Index, Promise: 3, Known: inc != 1, Killed: inc == 1, HighestTL: 2,
			Position: cluster.Position{Timeline: 2, LSN: lsn},
		}})
	}
	var rules []cluster.RuleID
	asked := false
	for range 120 {
		l.now += 100 * time.Millisecond
		l.step(Tick{})
		asked = asked || l.m.node.catchUp != nil
		if r := l.m.leadRule; len(rules) == 0 || rules[len(rules)-1] != r {
			rules = append(rules, r)
		}
	}
	if !asked || !slices.Contains(rules, "F260") || rules[len(rules)-1] != "F250" {
		t.Fatalf("asked %t, rules %v; last: %s", asked, rules, l.m.leadWhy)
	}
}

// TestWrittenOutside: data on which a server ran outside the cluster are neither elected nor copied over (PROTOCOL 9.11).
func TestWrittenOutside(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Promise = 3 })
	l.finishTask(TaskLook, Result{Disk: cluster.DiskOutside})
	if l.m.rule != "R155" || l.m.Status().Eligible || l.latestTask(TaskClone) != nil {
		t.Fatalf("rule %s, status %+v", l.m.rule, l.m.Status())
	}
	l.beginElection(cluster.CauseLeaseLapsed)
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 || got[0].Report.Known {
		t.Fatalf("%+v; rule %s", got, l.m.rule)
	}
}

// TestOwnReportCountsAtOnce: the leader's own report may be the last one that it needs. It elects in the same step.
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
		t.Fatalf("rule %s: %s", l.m.leadRule, l.m.leadWhy)
	}
}
