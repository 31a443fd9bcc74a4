// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCrashIsReportedAfterTheKill: a primary whose Postgres has exited notifies the raft leader, and reports for the
// election, as soon as its kill has returned and its promise is durable. It does not wait until every process is gone:
// only its files need that (PROTOCOL 5.2.a).
func TestCrashIsReportedAfterTheKill(t *testing.T) {
	l := newPrimary(t)
	l.step(RaftChanged{Term: 2, Leader: 2})
	down := func(e cluster.Envelope) bool { return e.PgDown != nil }
	reported := func(e Event) bool { l.step(e); return len(l.sent(2, down)) != 0 }
	if reported(Exited{Why: "killed by signal 9"}) {
		t.Fatal("reported before the kill has returned")
	}
	kill := l.latestTask(TaskKill)
	if kill == nil {
		t.Fatal("what the postmaster left is not killed")
	}
	if reported(Killed{ID: kill.ID - 1}) {
		t.Fatal("reported after another kill")
	}
	if !reported(Killed{ID: kill.ID}) && !reported(PromiseSaved{Epoch: 3}) {
		t.Fatalf("not reported: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	report := func(e cluster.Envelope) bool { return e.Report != nil }
	l.beginElection(cluster.CausePgDown)
	got := l.sent(2, report)
	if len(got) != 1 || !got[0].Report.Killed || got[0].Report.Known {
		t.Fatalf("reports %+v", got)
	}
	if l.latestTask(TaskInspect).ID > kill.ID {
		t.Fatal("its files are read while processes may still write them")
	}
	l.finishTask(TaskKill, Result{})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3200}})
	if got := l.sent(2, report); len(got) != 1 || !got[0].Report.Known {
		t.Fatalf("reports %+v after its position was read", got)
	}
}

// TestSlowStart: a primary whose Postgres takes long to start in place steps down if another node can serve
// (PROTOCOL 5.1.b).
func TestSlowStart(t *testing.T) {
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	l.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grantLeases()
	start := l.latestTask(TaskStartPrimary)
	if start == nil {
		t.Fatalf("Postgres is not started: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	pass := func(d time.Duration) {
		for end := l.now + d; l.now < end; {
			l.now += 200 * time.Millisecond
			for _, i := range []cluster.Incarnation{2, 3} {
				l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Known: true}})
			}
			l.step(Tick{})
			l.grantLeases()
		}
	}
	if pass(9 * time.Second); l.latestTask(TaskKill) != nil {
		t.Fatalf("steps down too early: %s", l.m.decision.Why)
	}
	if pass(2 * time.Second); l.latestTask(TaskKill) == nil {
		t.Fatalf("it keeps starting: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

// TestHistoryNamesOOMKill: the reason goes from the primary through the log to every node's history and explain.
func TestHistoryNamesOOMKill(t *testing.T) {
	for _, oom := range []bool{false, true} {
		l := newPrimary(t)
		l.step(Exited{Why: "postgres ended", OutOfMemory: oom})
		l.finishTask(TaskKill, Result{})
		l.step(Tick{})
		l.step(PromiseSaved{Epoch: 3})
		l.step(Tick{})
		c := l.proposed(isBeginElection)
		if c == nil {
			t.Fatalf("no election begins: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
		}
		l.apply(*c)
		if why := l.st.WhyElected(3, c.BeginElection.Cause, "a"); strings.Contains(why, "out of memory") != oom {
			t.Errorf("OOM kill: %t, and the history shows %q", oom, why)
		}
	}
}

// TestLostLeaseIsNamed: the election after a lost lease reports that, and not just that Postgres is down.
func TestLostLeaseIsNamed(t *testing.T) {
	l := newPrimary(t)
	l.outlastSuspension()
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Known: true}})
	}
	l.finishTask(TaskKill, Result{})
	l.grantLeases()
	if d := l.m.node.down; d == nil || !strings.Contains(d.Why, "lost its lease") {
		t.Errorf("it steps down with %+v, by rule %s", d, l.m.decision.rule)
	}
}
