// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCrashIsToldAfterTheKill: a primary whose Postgres has ended tells the leader, and reports for the election, as soon as
// its kill has returned and its promise is durable. It does not wait until every process is gone: only its files need that
// (PROTOCOL 5.2.a).
func TestCrashIsToldAfterTheKill(t *testing.T) {
	l := newPrimary(t)
	l.step(RaftChanged{Term: 2, Leader: 2})
	down := func(e cluster.Envelope) bool { return e.PgDown != nil }
	told := func(e Event) bool { l.step(e); return len(l.sent(2, down)) != 0 }
	if told(Exited{Why: "killed by signal 9"}) {
		t.Fatal("told before the kill has returned")
	}
	kill := l.latestTask(TaskKill)
	if kill == nil {
		t.Fatal("what the postmaster left is not killed")
	}
	if told(Killed{ID: kill.ID - 1}) {
		t.Fatal("told after another kill")
	}
	if !told(Killed{ID: kill.ID}) && !told(PromiseSaved{Epoch: 3}) {
		t.Fatalf("not told: rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	report := func(e cluster.Envelope) bool { return e.Report != nil }
	l.beginElection(cluster.CausePgDown)
	got := l.sent(2, report)
	if len(got) != 1 || !got[0].Report.Killed || got[0].Report.Known {
		t.Fatalf("reports %+v", got)
	}
	if l.latestTask(TaskLook).ID > kill.ID {
		t.Fatal("its files are read while processes may still write them")
	}
	l.finishTask(TaskKill, Result{})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3200}})
	if got := l.sent(2, report); len(got) != 1 || !got[0].Report.Known {
		t.Fatalf("reports %+v after its position was read", got)
	}
}

// TestKilledPromotionHasNoPosition: a promotion that is killed may have written WAL, so the position from before it does not
// count. The files are read again first (PROTOCOL 5.2.f).
func TestKilledPromotionHasNoPosition(t *testing.T) {
	l, _ := newPromotingStandby(t, SpaceSeen{})
	l.now += 3 * time.Second // the lease ends meanwhile
	l.step(Tick{})
	kill := l.latestTask(TaskKill)
	if kill == nil {
		t.Fatal("not killed")
	}
	l.step(Killed{ID: kill.ID})
	l.beginElection(cluster.CauseTimeout)
	l.step(PromiseSaved{Epoch: 4})
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 || got[0].Report.Known {
		t.Fatalf("reports %+v; rule %s: %s", got, l.m.rule, l.m.decision.Why)
	}
}

// TestEndIsTheTrouble: a standby names the reason why its Postgres ended, whatever fails after that, until it streams again.
func TestEndIsTheTrouble(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
	l.finishTask(TaskRecovery, Result{})
	l.step(Exited{Why: "postgres ended: a record"})
	l.now += time.Minute
	l.step(Tick{})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
	fail := func(r Result) {
		l.now += time.Minute
		l.step(Tick{})
		l.step(Done{ID: l.latestTask(TaskRecovery).ID, Err: errors.New("ensure slots: conn closed"), Result: r})
		l.finishTask(TaskKill, Result{})
		l.now += time.Minute
		l.step(Tick{})
	}
	fail(Result{})
	if got := l.m.Status().Trouble; got != "postgres ended: a record" {
		t.Errorf("trouble: %q", got)
	}
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
	fail(Result{Ended: Exited{Why: "postgres ended: another record"}})
	if got := l.m.Status().Trouble; got != "postgres ended: another record" {
		t.Errorf("trouble: %q", got)
	}
	l.m.pg.Running = true
	l.step(Observed{PG: Facts{Running: true, Streaming: true}})
	l.step(Tick{})
	if l.m.node.exitReason != "" {
		t.Errorf("it streams: %q", l.m.node.exitReason)
	}
}

// TestOutageWithoutAMajority: the outage in the history begins when the primary lost its lease, and not when a majority was back.
func TestOutageWithoutAMajority(t *testing.T) {
	const away = 25 * time.Second
	l := newPrimary(t)
	l.now += 3 * time.Second
	l.step(Tick{})
	l.finishTask(TaskKill, Result{})
	l.now += away
	l.step(RaftChanged{Term: 3, Leader: 1})
	for range 3 {
		for _, i := range []cluster.Incarnation{2, 3} {
			l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Known: true}})
		}
		l.grantLeases()
		l.step(PromiseSaved{Epoch: 3})
		l.now += 100 * time.Millisecond
	}
	c := l.proposed(func(c cluster.Command) bool { return c.BeginElection != nil })
	if c == nil || c.BeginElection.Silent < away.Milliseconds() || c.BeginElection.Silent == cluster.SilentUnknown {
		t.Errorf("proposed %+v, by rule %s", c, l.m.rule)
	}
}

// TestOutageOfAHungPostgres: the time in which the primary was heard, and nobody could commit, belongs to the outage.
func TestOutageOfAHungPostgres(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	stuck := cluster.StuckDeadline.Milliseconds()
	l.m.leader.hasServed = false // as after a start
	if got := l.m.outageMS(nil); got != cluster.SilentUnknown {
		t.Errorf("a node that has not seen the primary serve knows of an outage of %d ms", got)
	}
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RolePromoting, Epoch: 2}})
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Serving: true, Epoch: 2, StuckMS: stuck}})
	if got := l.m.outageMS(nil); got != stuck {
		t.Errorf("the outage is %d ms", got)
	}
	l.now += 30 * time.Second // it was away, and no majority was left. It is heard again, but does not serve
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleDown, Epoch: 2}})
	if got := l.m.outageMS(nil); got < 30_000 || got == cluster.SilentUnknown {
		t.Errorf("after its return the outage is %d ms", got)
	}
}

// TestReadersAreShutOut: a standby whose locks are used up closes its gate, and opens it only later (PROTOCOL 12.12).
func TestReadersAreShutOut(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.m.pg.Running = true
	l.m.onTaskDone(Done{Result: Result{NoLocks: true}})
	if !l.m.sideIs(TaskCloseGate) || !l.m.View().Shut {
		t.Fatal("the gate stays open")
	}
	l.m.node.gate = gateClosed
	if l.m.openGate(); l.m.sideIs(TaskOpenGate) {
		t.Fatal("it opens at once")
	}
	l.m.now += readerBlockTime
	if l.m.openGate(); !l.m.sideIs(TaskOpenGate) || l.m.View().Shut {
		t.Error("it stays closed")
	}
}

// TestTimelineStays: a standby that has lost its primary does not seem to go back to the timeline of its last checkpoint.
func TestTimelineStays(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.m.pg.Running = true
	for _, told := range []cluster.Timeline{2, 1} {
		if l.m.onObserved(Facts{Position: cluster.Position{Timeline: told, LSN: 0x9000}}); l.m.pg.Position.Timeline != 2 {
			t.Errorf("Postgres says %d, and the node %s", told, l.m.pg.Position)
		}
	}
}
