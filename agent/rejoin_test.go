// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCloneOfAStandby: a new node clones a standby that follows closely, even before the primary has made its
// checkpoint. After a failure it clones the primary (PROTOCOL 8.5, 1.11).
func TestCloneOfAStandby(t *testing.T) {
	at := cluster.Position{Timeline: 2, LSN: 0x3000000}
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}
	standby := cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Known: true, Streaming: true, Position: at, Port: 5433}
	empty := func(s cluster.Status) *harness {
		st := healthyState()
		st.D.Set = []cluster.Incarnation{1, 3}
		l := newHarness(t, 2, st, nil)
		l.receive(1, cluster.Envelope{Status: &primary})
		l.receive(3, cluster.Envelope{Status: &s})
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
		return l
	}
	l := empty(standby)
	c := l.latestTask(TaskClone)
	if c == nil || c.Host != "c" || c.Port != 5433 {
		t.Fatalf("rule %s, clone %+v", l.m.decision.rule, c)
	}
	l.step(Done{ID: c.ID, Err: errors.New("the standby was promoted during online backup")})
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	l.receive(3, cluster.Envelope{Status: &standby})
	l.step(Tick{})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	l.receive(3, cluster.Envelope{Status: &standby})
	if again := l.latestTask(TaskClone); again.ID == c.ID || again.Host != "a" {
		t.Fatalf("after a failure: rule %s, %+v", l.m.decision.rule, again)
	}
	if s := l.m.Status(); troubleOf(s) == "" {
		t.Error("the failure is not reported")
	}
	l.step(Progress{ID: l.latestTask(TaskClone).ID, Note: "1 of 23 MB"})
	if s := l.m.Status(); troubleOf(s) != "" {
		t.Errorf("the clone makes progress, but trouble is reported: %s", troubleOf(s))
	}
	l.m.node.end.quality, l.m.node.diskTL = endForeign, 3
	if s := l.m.Status(); !strings.Contains(s.TaskNote, "was promoted manually") {
		t.Errorf("why it is copied: %q", s.TaskNote)
	}
	for what, change := range map[string]func(*cluster.Status){
		"far behind":       func(s *cluster.Status) { s.Position.LSN = at.LSN - cluster.SegmentBytes - 1 },
		"not streaming":    func(s *cluster.Status) { s.Streaming = false },
		"fenced":           func(s *cluster.Status) { s.Role = cluster.RoleFenced },
		"of another epoch": func(s *cluster.Status) { s.Epoch = 1 },
		"position unknown": func(s *cluster.Status) { s.Known = false },
		"slow to replay":   func(s *cluster.Status) { s.Backlog = 1 << 30 },
		"stopping":         func(s *cluster.Status) { s.Leaving = true },
	} {
		s := standby
		change(&s)
		if c := empty(s).latestTask(TaskClone); c == nil || c.Host != "a" {
			t.Errorf("a standby that is %s: %+v", what, c)
		}
	}
}

// TestLargeCopy: to clone or rewind a large database can take days, and so can the replay until the copy is consistent.
// After a timeout it would start over, and never finish.
func TestLargeCopy(t *testing.T) {
	const long = 3 * 24 * time.Hour
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}
	copied := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Claim: true, Position: at}
	for kind, data := range map[TaskKind]Result{
		TaskClone:  {Disk: cluster.DiskEmpty},
		TaskRewind: {Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x2000}},
	} {
		l := newHarness(t, 2, healthyState(), nil)
		// takesLong ends a task as the loop does: with an error, if its limit comes first.
		takesLong := func(k TaskKind, r Result) {
			task := l.latestTask(k)
			if task == nil {
				t.Fatalf("%s: no task %s; rule %s: %s", kind, k, l.m.decision.rule, l.m.decision.Why)
			}
			end := Done{ID: task.ID, Result: r}
			if task.Limit < long {
				end = Done{ID: task.ID, Err: context.DeadlineExceeded}
			}
			l.now += min(long, task.Limit)
			l.receive(1, cluster.Envelope{Status: &primary})
			l.step(Tick{})
			if l.step(end); l.m.node.taskFailure != "" || l.latestTask(TaskKill) != nil {
				t.Fatalf("%s: the task %s times out: %s", kind, k, l.m.node.taskFailure)
			}
		}
		l.receive(1, cluster.Envelope{Status: &primary})
		l.finishTask(TaskInspect, data)
		takesLong(kind, copied)
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		takesLong(TaskStartStandby, Result{})
		if !l.m.pg.Running {
			t.Errorf("%s: the copy does not run; rule %s: %s", kind, l.m.decision.rule, l.m.decision.Why)
		}
	}
}

// TestFloorAfterAFailedRewind: what is left of a rewind that failed shows no end of WAL. The clone still has to reach
// what the node may have acknowledged (PROTOCOL 8.4).
func TestFloorAfterAFailedRewind(t *testing.T) {
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, Port: 5432, Serving: true, Checkpoint: true}
	l := newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &primary})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x2000}})
	rewind := l.latestTask(TaskRewind)
	if rewind == nil || rewind.Floor.LSN == 0 {
		t.Fatalf("rewind %+v; rule %s: %s", rewind, l.m.decision.rule, l.m.decision.Why)
	}
	l.step(Done{ID: rewind.ID, Err: context.DeadlineExceeded})
	if l.m.node.floor != rewind.Floor {
		t.Errorf("the floor on the volume is %s, the one that counts %s", rewind.Floor, l.m.node.floor)
	}
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskInterrupted})
	if clone := l.latestTask(TaskClone); clone == nil || clone.Floor.Compare(rewind.Floor) < 0 {
		t.Errorf("the floor was %s; clone %+v; rule %s: %s", rewind.Floor, clone, l.m.decision.rule, l.m.decision.Why)
	}
}

// TestFloorWithoutData: somebody has emptied the data directory of a node that may have acknowledged commits, and left
// the rest of its volume. A standby may lack them, although it has reached the primary's last reported position. So the
// node clones the primary (PROTOCOL 8.4).
func TestFloorWithoutData(t *testing.T) {
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	l := newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}})
	l.receive(3, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Known: true, Streaming: true, Position: at, Port: 5432}})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	if clone := l.latestTask(TaskClone); clone == nil || clone.Host != "a" || clone.Floor != at {
		t.Errorf("clone %+v; rule %s: %s", clone, l.m.decision.rule, l.m.decision.Why)
	}
}

// TestRecordThatNoStandbyReplays: a standby that exits at such a record is cloned once its position is known, which is
// the floor of the clone. One that lacks something is started again (PROTOCOL 8.6).
func TestRecordThatNoStandbyReplays(t *testing.T) {
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	inspect := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: at}
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}
	for _, c := range []struct {
		name  string
		ends  func(*harness, Exited)
		end   Exited
		clone bool
	}{
		{"refused while it streams", func(l *harness, e Exited) { l.finishTask(TaskStartStandby, Result{}); l.step(e) }, Exited{Why: "a record", Refused: true}, true},
		{"refused while it starts", func(l *harness, e Exited) {
			l.step(Done{ID: l.latestTask(TaskStartStandby).ID, Err: errors.New("start"), Result: Result{Ended: e}})
			l.finishTask(TaskKill, Result{})
		}, Exited{Why: "a record", Refused: true}, true},
		{"something is missing", func(l *harness, e Exited) { l.finishTask(TaskStartStandby, Result{}); l.step(e) }, Exited{Why: "a record"}, false},
	} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskInspect, inspect)
		inspected, started := l.latestTask(TaskInspect).ID, l.latestTask(TaskStartStandby).ID
		c.ends(l, c.end)
		again := func() {
			l.now += maxRetryDelay
			l.receive(1, cluster.Envelope{Status: &primary})
		}
		again()
		if l.latestTask(TaskClone) != nil || l.latestTask(TaskInspect).ID == inspected {
			t.Fatalf("%s: rule %s before its position is known", c.name, l.m.decision.rule)
		}
		l.finishTask(TaskInspect, inspect)
		again()
		if clone := l.latestTask(TaskClone); (clone != nil) != c.clone || clone != nil && clone.Floor != at {
			t.Errorf("%s: rule %s, clone %+v", c.name, l.m.decision.rule, clone)
		}
		if s := l.m.Status(); troubleOf(s) != "a record" {
			t.Errorf("%s: trouble %q", c.name, troubleOf(s))
		}
		if !c.clone {
			if l.latestTask(TaskStartStandby).ID == started {
				t.Errorf("%s: it is not started again", c.name)
			}
			continue
		}
		l.finishTask(TaskClone, inspect)
		if s := l.m.Status(); troubleOf(s) != "" || l.m.node.refusedRecord {
			t.Errorf("%s: after the clone: %+v", c.name, s)
		}
	}
}

// TestOldCopyStaysUntilTheNewStreams: the old data directory is deleted only when the new clone streams (PROTOCOL 8.5).
func TestOldCopyStaysUntilTheNewStreams(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskInterrupted})
	l.finishTask(TaskClone, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: at})
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	l.finishTask(TaskStartStandby, Result{})
	for range 20 {
		l.now += 200 * time.Millisecond
		l.step(Observed{PG: Facts{Running: true, Position: at}})
	}
	if l.latestTask(TaskConfirmClone) != nil {
		t.Fatal("the old directory is deleted before the copy streams")
	}
	if l.step(Observed{PG: Facts{Running: true, Streaming: true, Position: at}}); l.latestTask(TaskConfirmClone) == nil {
		t.Fatalf("the old directory stays; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

// TestLostWAL: a standby that cannot read its WAL reports that. It is cloned, but not at once, and only when the
// primary may be a source (PROTOCOL 8.9).
func TestLostWAL(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	primary := cluster.Status{Role: cluster.RolePromoting, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000}}
	inspect := func(on cluster.Timeline) {
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: on, HighestTL: on})
		l.now = l.m.node.retryAt
		l.receive(1, cluster.Envelope{Status: &primary})
	}
	for range walReadAttempts + 1 {
		inspect(2)
	}
	if s := l.m.Status(); l.latestTask(TaskClone) != nil || !strings.Contains(troubleOf(s), "its WAL cannot be read") {
		t.Fatalf("without a source: %+v, %q", l.latestTask(TaskClone), troubleOf(s))
	}
	l.m.node.failedWALReads, primary.Checkpoint = 0, true
	for range walReadAttempts {
		if l.latestTask(TaskClone) != nil {
			t.Fatal("it is cloned at once")
		}
		inspect(2)
	}
	if c := l.latestTask(TaskClone); c == nil || c.Floor != primary.Position {
		t.Errorf("the clone: %+v; rule %s", c, l.m.decision.rule)
	}

	lossy := healthyState()
	lossy.Epochs[1].Lossy = true
	l = newHarness(t, 2, lossy, nil)
	for range 2 * walReadAttempts {
		inspect(1)
	}
	if s := l.m.Status(); l.latestTask(TaskClone) != nil || !strings.Contains(troubleOf(s), "move this volume aside, and keep it") {
		t.Errorf("the cluster has discarded commits since: %+v, %q", l.latestTask(TaskClone), troubleOf(s))
	}
}

// TestMakeRoom: the request counts only on a node that waits for it, and for one clone (PROTOCOL 8.5.a).
func TestMakeRoom(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	primary := cluster.Status{Role: cluster.RolePromoting, Checkpoint: true, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000}}
	clone := func() *Task {
		l.now = max(l.now, l.m.node.retryAt)
		l.receive(1, cluster.Envelope{Status: &primary})
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskInterrupted})
		return l.latestTask(TaskClone)
	}
	request := Requested{Request: cluster.Request{ID: 1, Op: cluster.OpMakeRoom}}
	l.step(request)
	first := clone()
	if first == nil || first.GivenUp {
		t.Fatalf("after a request while it was not waiting for disk space: %+v", first)
	}
	l.step(Done{ID: first.ID, Err: ErrOldDataKept})
	l.m.st.Epochs[1].Lossy = true
	if l.step(request); l.m.node.mayDeleteUntil != 0 {
		t.Fatal("discarded commits are deleted without confirmation")
	}
	request.Request.MayLose = true
	l.step(request)
	if second := clone(); second == nil || !second.GivenUp {
		t.Fatalf("after the request: %+v", second)
	}
	if l.finishTask(TaskClone, Result{}); l.m.node.mayDeleteUntil != 0 {
		t.Error("the request also applies to the next data directory")
	}
}

// TestMakeRoomAhead: data with more WAL than the primary has is not deleted, also if the node learns that after the
// request (PROTOCOL 8.5.a).
func TestMakeRoomAhead(t *testing.T) {
	for _, accepted := range []bool{false, true} {
		l := newHarness(t, 2, healthyState(), nil)
		l.receive(1, cluster.Envelope{Status: &cluster.Status{
			Role: cluster.RolePromoting, Checkpoint: true, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000},
		}})
		l.m.node.cloneLacksSpace = true
		request := Requested{Request: cluster.Request{ID: 1, Op: cluster.OpMakeRoom, MayLose: accepted}}
		if l.step(request); l.m.node.mayDeleteUntil == 0 {
			t.Fatal("the request is refused before the end of WAL is read")
		}
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0xa000}})
		if c := l.latestTask(TaskClone); c == nil || c.GivenUp != accepted {
			t.Errorf("loss accepted: %t; the clone: %+v", accepted, c)
		}
		l.m.node.mayDeleteUntil = 0
		if l.step(request); (l.m.node.mayDeleteUntil != 0) != accepted {
			t.Errorf("loss accepted: %t; the second request has the wrong outcome", accepted)
		}
	}
}

// TestLastCopyIsNotRewound: data with commits that an operator has given up is replaced by a clone, which keeps the old
// directory (PROTOCOL 5.9.c).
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
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x90000000}})
		if l.latestTask(c.want) == nil {
			t.Errorf("%+v: rule %s", c, l.m.decision.rule)
		}
	}
}

// TestSourceUnreachable: a rewind that could not begin is tried again, and does not fall back to a clone.
func TestSourceUnreachable(t *testing.T) {
	for _, err := range []error{errors.New("the histories have nothing in common"), fmt.Errorf("%w: all connections are taken", ErrSourceUnreachable)} {
		l := newStandby(t)
		l.m.runTask(Task{Kind: TaskRewind, Limit: time.Hour})
		l.step(Done{ID: l.m.tasks.foreground.ID, Err: err})
		if l.m.node.noRewind == errors.Is(err, ErrSourceUnreachable) {
			t.Errorf("%v: a clone is made: %v", err, l.m.node.noRewind)
		}
	}
}
