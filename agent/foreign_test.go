// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestForeignTimeline: data on a timeline that no election assigned do not count, and are cloned over. This is also so if
// somebody promoted Postgres while PID 1 was down (PROTOCOL 5.5.h).
func TestForeignTimeline(t *testing.T) {
	for _, c := range []struct {
		control, end cluster.Timeline
		foreign      bool
	}{{2, 2, false}, {1, 1, false}, {2, 3, true}, {3, 3, true}, {2, 4, false}} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskLook, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: c.control, HighestTL: c.end, Known: true, Position: cluster.Position{Timeline: c.end, LSN: 0x3000},
		})
		if e := l.m.node.end; (e.quality == endForeign) != c.foreign || e.known() == c.foreign {
			t.Errorf("control file on %d, end on %d: quality %d", c.control, c.end, e.quality)
		}
	}
}

// TestForeignFloor: a node may have acknowledged all WAL that it had before somebody promoted it. Its clone does not count
// until it has that WAL again (PROTOCOL 8.4).
func TestForeignFloor(t *testing.T) {
	at := func(tl cluster.Timeline, lsn cluster.LSN) cluster.Position {
		return cluster.Position{Timeline: tl, LSN: lsn}
	}
	elected := healthyState().Epochs[1].Elected
	for _, c := range []struct {
		history cluster.History
		floor   cluster.Position
	}{
		{cluster.History{{Timeline: 1, Switch: elected.LSN}, {Timeline: 2, Switch: 0x2f00}}, at(2, 0x2f00)},
		{cluster.History{{Timeline: 1, Switch: elected.LSN - 1}}, at(1, elected.LSN-1)},
		{cluster.History{{Timeline: 1, Switch: 0x2f00}}, elected}, // its WAL after the start of the epoch is void
		{nil, at(2, 0x3000)},
	} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskLook, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: 3, HighestTL: 3, Known: true, Position: at(3, 0x3000), History: c.history,
		})
		if got := l.m.newFloor(); got != c.floor {
			t.Errorf("promoted after %v: the clone counts from %s, not from %s", c.history, got, c.floor)
		}
	}
}

// TestPlugBeforeAttach: before others follow an elected node that is not promoted yet, stubs make sure that it can only take
// the epoch's timeline (PROTOCOL 5.6.b).
func TestPlugBeforeAttach(t *testing.T) {
	st := healthyState()
	st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
	l := newHarness(t, 1, st, nil)
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: st.Epochs[1].Elected})
	l.grantLeases()
	l.finishTask(TaskRecovery, Result{})
	if r := l.latestTask(TaskRecovery); r.Parent != 1 || r.Timeline != 2 {
		t.Errorf("started without plugging the numbers between its own and the epoch's timeline: %+v", r)
	}
	l.step(Observed{PG: Facts{Running: true, Position: st.Epochs[1].Elected}})
	if l.latestTask(TaskCloseGate) != nil {
		l.finishTask(TaskCloseGate, Result{})
	}
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: st.Epochs[1].Elected}})
	if v := l.latestTask(TaskCheckAttach); v == nil || v.Parent != 1 || v.Timeline != 2 {
		t.Errorf("answered without plugging them: %+v", v)
	}
	// It has left recovery already, perhaps because somebody promoted it onto another timeline.
	granted := func(e cluster.Envelope) bool { return e.AttachOK != nil }
	l.finishTask(TaskCheckAttach, Result{Flush: st.Epochs[1].Elected.LSN + 100})
	if l.sent(2, granted) != nil {
		t.Error("allowed to attach to a Postgres that left recovery unseen")
	}
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: st.Epochs[1].Elected}})
	l.finishTask(TaskCheckAttach, Result{})
	if l.sent(2, granted) == nil {
		t.Error("not allowed to attach before the promotion")
	}
	// The node sees that Postgres has left recovery without its promotion. It kills it, and nobody attaches until it is gone.
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: st.Epochs[1].Elected}})
	l.step(Observed{PG: Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 3, LSN: 0x1100}}})
	l.finishTask(TaskCheckAttach, Result{Flush: st.Epochs[1].Elected.LSN})
	if got := l.sent(2, granted); got != nil {
		t.Error("allowed to attach to a Postgres that somebody promoted")
	}
}

// TestLostWAL: a standby that cannot read its WAL says so. It is cloned, but not at once, and only when the primary may be a source (PROTOCOL 8.9).
func TestLostWAL(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	primary := cluster.Status{Role: cluster.RolePromoting, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000}}
	look := func(on cluster.Timeline) {
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: on, HighestTL: on})
		l.now = l.m.node.retryAt
		l.receive(1, cluster.Envelope{Status: &primary})
	}
	for range walReadAttempts + 1 {
		look(2)
	}
	if s := l.m.Status(); l.latestTask(TaskClone) != nil || !strings.Contains(s.Trouble, "its WAL cannot be read") {
		t.Fatalf("without a source: %+v, %q", l.latestTask(TaskClone), s.Trouble)
	}
	l.m.node.failedWALReads, primary.Checkpoint = 0, true
	for range walReadAttempts {
		if l.latestTask(TaskClone) != nil {
			t.Fatal("it is cloned at once")
		}
		look(2)
	}
	if c := l.latestTask(TaskClone); c == nil || c.Floor != primary.Position {
		t.Errorf("the clone: %+v; rule %s", c, l.m.rule)
	}

	lossy := healthyState()
	lossy.Epochs[1].Lossy = true
	l = newHarness(t, 2, lossy, nil)
	for range 2 * walReadAttempts {
		look(1)
	}
	if s := l.m.Status(); l.latestTask(TaskClone) != nil || !strings.Contains(s.Trouble, "keep this volume") {
		t.Errorf("the cluster has given commits up since: %+v, %q", l.latestTask(TaskClone), s.Trouble)
	}
}

// TestMakeRoom: the order counts only on a node that waits for it, and for one clone (PROTOCOL 8.5.a).
func TestMakeRoom(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	primary := cluster.Status{Role: cluster.RolePromoting, Checkpoint: true, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000}}
	clone := func() *Task {
		l.now = max(l.now, l.m.node.retryAt)
		l.receive(1, cluster.Envelope{Status: &primary})
		l.finishTask(TaskLook, Result{Disk: cluster.DiskInterrupted})
		return l.latestTask(TaskClone)
	}
	order := Requested{Request: cluster.Request{ID: 1, Op: cluster.OpMakeRoom}}
	l.step(order)
	first := clone()
	if first == nil || first.GivenUp {
		t.Fatalf("after an order for which it did not wait: %+v", first)
	}
	l.step(Done{ID: first.ID, Err: ErrOldDataKept})
	l.m.st.Epochs[1].Lossy = true
	if l.step(order); l.m.node.mayDeleteUntil != 0 {
		t.Fatal("commits that the cluster went on without are given up in silence")
	}
	order.Request.MayLose = true
	l.step(order)
	if second := clone(); second == nil || !second.GivenUp {
		t.Fatalf("after the order: %+v", second)
	}
	if l.finishTask(TaskClone, Result{}); l.m.node.mayDeleteUntil != 0 {
		t.Error("the order counts for the next data too")
	}
}

// TestMakeRoomAhead: data with more WAL than the primary has are not deleted, also if the node learns that after the order (PROTOCOL 8.5.a).
func TestMakeRoomAhead(t *testing.T) {
	for _, accepted := range []bool{false, true} {
		l := newHarness(t, 2, healthyState(), nil)
		l.receive(1, cluster.Envelope{Status: &cluster.Status{
			Role: cluster.RolePromoting, Checkpoint: true, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000},
		}})
		l.m.node.cloneLacksSpace = true
		order := Requested{Request: cluster.Request{ID: 1, Op: cluster.OpMakeRoom, MayLose: accepted}}
		if l.step(order); l.m.node.mayDeleteUntil == 0 {
			t.Fatal("the order is refused before the end of WAL is read")
		}
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0xa000}})
		if c := l.latestTask(TaskClone); c == nil || c.GivenUp != accepted {
			t.Errorf("loss accepted: %t; the clone: %+v", accepted, c)
		}
		l.m.node.mayDeleteUntil = 0
		if l.step(order); (l.m.node.mayDeleteUntil != 0) != accepted {
			t.Errorf("loss accepted: %t; the second order has the wrong outcome", accepted)
		}
	}
}

// TestLastCopyIsNotRewound: data with commits that an operator has given up are cloned over, and so they are kept (PROTOCOL 5.9.c).
func TestLastCopyIsNotRewound(t *testing.T) {
	for _, c := range []struct {
		lossy bool
		mode  cluster.Mode
		want  TaskKind
	}{{false, cluster.ModeQuorum, TaskRewind}, {true, cluster.ModeAsync, TaskRewind}, {true, cluster.ModeQuorum, TaskClone}} {
		st := healthyState()
		st.Epochs[1].Lossy, st.D.Mode = c.lossy, c.mode
		l := newHarness(t, 2, st, nil)
		l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Serving: true, Checkpoint: true, Epoch: 2}})
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x90000000}})
		if l.latestTask(c.want) == nil {
			t.Errorf("%+v: rule %s", c, l.m.rule)
		}
	}
}

// TestShortPromotion: data that have lost a part of the elected position do not count, unless there are no others (PROTOCOL 5.6.h).
func TestShortPromotion(t *testing.T) {
	elected := healthyState().Epochs[1].Elected
	short, ahead := cluster.Position{Timeline: 1, LSN: elected.LSN - 8}, cluster.Position{Timeline: 2, LSN: elected.LSN + 100}
	for what, c := range map[string]struct {
		self   cluster.Incarnation
		end    cluster.Position
		fork   cluster.LSN
		alone  bool
		later  int // 1: the next election is open; 2: another node is promoted
		counts bool
	}{
		"promoted at the right place":             {self: 1, end: ahead, fork: elected.LSN, counts: true},
		"promoted too early":                      {self: 1, end: ahead, fork: short.LSN},
		"killed before its first record":          {self: 1, end: short},
		"and looks when the election is open":     {self: 1, end: short, later: 1},
		"and looks after the next election":       {self: 1, end: short, later: 2},
		"killed before it was promoted":           {self: 1, end: elected, later: 1, counts: true},
		"followed one who was promoted too early": {self: 2, end: ahead, fork: short.LSN},
		"a standby that is behind":                {self: 2, end: short, counts: true},
		"the only copy":                           {self: 1, end: ahead, fork: short.LSN, alone: true, counts: true},
	} {
		st := healthyState()
		st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
		if c.alone {
			st.D = cluster.Durability{Mode: st.D.Mode, Set: []cluster.Incarnation{1}}
		}
		r := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 2, Known: true, Position: c.end}
		if c.fork != 0 {
			r.History = cluster.History{{Timeline: 1, Switch: c.fork}}
		}
		if c.later == 2 {
			st.Epochs = append(st.Epochs, cluster.EpochRecord{Epoch: 3, Primary: 3, Timeline: 4, Elected: elected, Switch: elected.LSN, Promoted: true})
		}
		l := newHarness(t, c.self, st, nil)
		if c.later == 1 {
			l.beginElection(cluster.CausePgDown)
		}
		l.m.recordDataDir(r)
		if n := l.m.node; (n.end.known() && n.floor.Compare(n.end.pos) <= 0) != c.counts || !c.counts && n.floor != elected {
			t.Errorf("%s: quality %d, floor %s", what, n.end.quality, n.floor)
		}
	}
}
