// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestSettleFromAsync: a change from k = 0 or from async mode waits for more than the barrier
// (PROTOCOL 3.3.e, 3.3.f).
func TestSettleFromAsync(t *testing.T) {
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

// TestSettleFromZero: while k was 0, no commit waited for other nodes (PROTOCOL 3.3.e).
func TestSettleFromZero(t *testing.T) {
	st := healthyState()
	st.D = cluster.Durability{Set: []cluster.Incarnation{1}, Mode: cluster.ModeQuorum}
	l := newHarness(t, 1, st, func(o *Options) { o.LastServed = true })
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.grantLeases()
	l.finishTask(TaskStartPrimary, Result{Flush: 0x3100})
	l.finishTask(TaskAdmit, Result{})
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: cluster.Durability{Set: []cluster.Incarnation{1, 2}, K: 1, Mode: cluster.ModeQuorum}, Rule: "M320"}})
	if s := l.latestTask(TaskSettle); s == nil || !s.FromZero || len(s.Settings.Names) != 1 {
		t.Fatalf("rule %s, %+v", l.m.decision.rule, s)
	}
}

// TestCancelledWaits: the status reports commits whose clients cancelled the wait, and warns that a failover would lose
// them until other nodes have them.
func TestCancelledWaits(t *testing.T) {
	var c cancelledCommits
	sender := func(flush cluster.LSN) []cluster.Sender {
		return []cluster.Sender{{Flush: flush, Sync: "quorum"}, {Flush: 1 << 20, Sync: "async"}}
	}
	expectAdvice := func(part string) {
		t.Helper()
		if text := c.advice(time.Minute); !strings.Contains(text, part) || (text == "") != (part == "") {
			t.Errorf("%q, not %q", text, part)
		}
	}
	c.update(Facts{Senders: sender(100)}, 1, 0)
	expectAdvice("")
	c.update(Facts{Position: cluster.Position{LSN: 200}, Senders: sender(100), Cancelled: 2, CancelledBy: "role etl"}, 1, 50*time.Second)
	expectAdvice("2 times a client cancelled its commit while it waited for synchronous replication, and the commit was reported as successful; the last one 10s ago (role etl). No other node")
	c.update(Facts{Position: cluster.Position{LSN: 300}, Senders: sender(199)}, 1, 2*cancelledAdviceTime)
	expectAdvice("a failover now would lose it")
	c.update(Facts{Position: cluster.Position{LSN: 300}, Senders: sender(200)}, 1, 51*time.Second)
	expectAdvice("By now other nodes have these commits")
	c.update(Facts{}, 1, 50*time.Second+cancelledAdviceTime+1)
	expectAdvice("")
}

// TestMaintenanceContinuesWhileSettling: a change of durability may wait for a member that has lost its data. That member can be
// cloned only after the primary's first checkpoint, so the primary has to make it.
func TestMaintenanceContinuesWhileSettling(t *testing.T) {
	l := newPrimary(t)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: l.st.D.Without(3), Rule: "M210"}})
	if !l.m.tasks.inForeground(TaskSettle) {
		t.Fatal("the change is not carried out")
	}
	if l.latestTask(TaskMaintenance) != nil {
		l.finishTask(TaskMaintenance, Result{})
	}
	l.m.node.hasCheckpoint, l.all = false, nil
	l.now += maintenanceInterval
	if l.step(Tick{}); l.latestTask(TaskFirstCheckpoint) == nil || l.latestTask(TaskMaintenance) == nil {
		t.Fatal("neither checkpoint nor maintenance before the change is settled")
	}
}

// TestChangeRevertedWhileSettling: a change may be reverted before its barrier has arrived. Then the primary carries out
// that step as well (PROTOCOL 3.3.d).
func TestChangeRevertedWhileSettling(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: l.st.D.Without(3), Rule: "M210"}})
	l.finishTask(TaskSettle, Result{Barrier: 0x3200})
	first := l.latestTask(TaskSettle).ID
	l.apply(cluster.Command{RevertD: &cluster.RevertD{Epoch: 2, Rule: "M120"}})
	l.step(Tick{})
	if l.latestTask(TaskSettle).ID == first {
		t.Fatalf("the revert is not carried out: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	l.finishTask(TaskSettle, Result{Barrier: 0x3300})
	l.now += time.Second
	l.grantLeases()
	l.step(Tick{})
	for _, a := range l.all {
		if p, ok := a.(Propose); ok && p.Command.SettleD != nil && p.Command.SettleD.X.Equal(l.st.D) {
			return
		}
	}
	t.Fatal("it is not settled")
}
