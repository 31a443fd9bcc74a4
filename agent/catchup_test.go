// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestUnopenedDonor shows a limit (docs/limits.md). A node that may not win has the
// last WAL, and its Postgres accepts no connections without more WAL (PROTOCOL 5.6.g). It restarts repeatedly, and
// never serves its WAL.
func TestUnopenedDonor(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Priority = 0 })
	l.beginElection(cluster.CauseLeaseLapsed)
	l.step(PromiseSaved{Epoch: 3})
	data := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}
	ask := cluster.Attach{Epoch: 2, Election: l.st.Election.Index, Claim: cluster.Position{Timeline: 2, LSN: 0x2000}}
	for range 3 {
		l.finishTask(TaskInspect, data)
		l.receive(3, cluster.Envelope{Attach: &ask})
		if len(l.sent(3, func(e cluster.Envelope) bool { return e.Diverged != nil && e.Diverged.Retry })) != 1 {
			t.Fatalf("the taker is not asked to retry: %+v", l.out)
		}
		// Only a start with an upstream, or for a promotion, gets past such a transaction: see
		// pgctl.TestContractManySubtransactions.
		start := l.m.tasks.foreground
		if !l.m.tasks.inForeground(TaskStartStandby) || start.Host != "" || start.Primary {
			t.Fatalf("the start is %+v; rule %s: %s", start, l.m.decision.rule, l.m.decision.Why)
		}
		l.step(Done{ID: start.ID, Err: ErrNeedsWAL})
		l.finishTask(TaskKill, Result{})
		l.now += time.Minute // after the pause that follows a failure
		l.step(Tick{})
	}
}

// TestNoCatchUpBehindAnElect: while an Elect may still be committed, no node is sent to catch up: its new report would
// differ from the one in the Elect (PROTOCOL 5.2.g).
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
		t.Fatalf("nobody is elected; rule %s: %s", l.m.leader.rule, l.m.leader.why)
	}
	better := report
	better.Position.LSN = 0x3800 // and it may not win
	l.receive(3, cluster.Envelope{Report: &better})
	if wait(electCommitWait / 2); l.m.leader.rule != "F260" || l.m.node.catchUp != nil {
		t.Fatalf("behind an Elect: rule %s: %s, %+v", l.m.leader.rule, l.m.leader.why, l.m.node.catchUp)
	}
	if wait(electCommitWait); l.m.node.catchUp == nil {
		t.Fatalf("not sent to catch up; rule %s: %s", l.m.leader.rule, l.m.leader.why)
	}
}

// TestDonorThatHasNothing: a taker that gets no WAL from its donor does not retry it indefinitely, because the donor
// may have lost it. If the others hold all acknowledged commits, one of them is elected (PROTOCOL 5.4.a).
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
		if r := l.m.leader.rule; len(rules) == 0 || rules[len(rules)-1] != r {
			rules = append(rules, r)
		}
	}
	if !asked || !slices.Contains(rules, "F260") || rules[len(rules)-1] != "F250" {
		t.Fatalf("asked %t, rules %v; last: %s", asked, rules, l.m.leader.why)
	}
}
