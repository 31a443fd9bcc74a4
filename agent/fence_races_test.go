// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestAttachOvertakenByElection: an election begins while a request is being checked. The fenced primary must not let
// the standby follow it any more.
func TestAttachOvertakenByElection(t *testing.T) {
	l := newPrimary(t)
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	l.beginElection(cluster.CauseLeaseLapsed)
	l.finishTask(TaskCheckAttach, Result{Flush: 0x3100})
	if got := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil || e.Diverged != nil }); len(got) > 0 {
		t.Errorf("answered %+v", got)
	}
}

// TestFenceCancelsPrimaryTasks: a task that only serves the old epoch does not keep the fence waiting. Others may end.
func TestFenceCancelsPrimaryTasks(t *testing.T) {
	for kind, want := range map[TaskKind]bool{TaskAdmit: true, TaskSettle: true, TaskSetUpstream: false} {
		l := newStandby(t)
		l.m.runTask(Task{Kind: kind})
		cancel := Cancel{ID: l.m.tasks.foreground.ID}
		l.beginElection(cluster.CauseLeaseLapsed)
		if got := slices.ContainsFunc(l.out, func(a Action) bool { c, ok := a.(Cancel); return ok && c == cancel }); got != want {
			t.Errorf("%s: cancelled %t, want %t", kind, got, want)
		}
	}
}

// TestUpgradedCopyNeedsOldData: the only data node reports its upgraded copy only together with old data that could win
// (PROTOCOL 20.15.c).
func TestUpgradedCopyNeedsOldData(t *testing.T) {
	for priority, want := range map[int]bool{100: true, 0: false} {
		st := healthyState()
		st.D = cluster.Durability{Set: []cluster.Incarnation{1}, Mode: cluster.ModeQuorum}
		l := newHarness(t, 1, st, func(o *Options) { o.Priority = priority })
		l.step(RaftChanged{Term: 2, Leader: 2})
		l.beginElection(cluster.CauseLeaseLapsed)
		l.finishTask(TaskInspect, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
		})
		l.m.node.upgraded = &cluster.Upgraded{System: 8}
		l.step(PromiseSaved{Epoch: 3})
		reports := l.sent(2, func(e cluster.Envelope) bool { return e.Report != nil })
		if len(reports) != 1 || (reports[0].Report.Upgraded != nil) != want {
			t.Errorf("priority %d: reports %+v, want the copy: %t", priority, reports, want)
		}
	}
}
