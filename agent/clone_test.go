// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCloneOfAStandby: a new node clones a standby that follows closely, even before the primary has made its checkpoint.
// After a failure it clones the primary (PROTOCOL 8.5, 1.11).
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
		l.finishTask(TaskLook, Result{Disk: cluster.DiskEmpty})
		return l
	}
	l := empty(standby)
	c := l.latestTask(TaskClone)
	if c == nil || c.Host != "c" || c.Port != 5433 {
		t.Fatalf("rule %s, clone %+v", l.m.rule, c)
	}
	l.step(Done{ID: c.ID, Err: errors.New("the standby was promoted during online backup")})
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	l.receive(3, cluster.Envelope{Status: &standby})
	l.step(Tick{})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskEmpty})
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	l.receive(3, cluster.Envelope{Status: &standby})
	if again := l.latestTask(TaskClone); again.ID == c.ID || again.Host != "a" {
		t.Fatalf("after a failure: rule %s, %+v", l.m.rule, again)
	}
	if s := l.m.Status(); s.Trouble == "" {
		t.Error("the failure is not told")
	}
	l.step(Progress{ID: l.latestTask(TaskClone).ID, Note: "1 of 23 MB"})
	if s := l.m.Status(); s.Trouble != "" {
		t.Errorf("the copy goes on, and it is called trouble: %s", s.Trouble)
	}
	l.m.node.end.quality, l.m.node.diskTL = endForeign, 3
	if s := l.m.Status(); !strings.Contains(s.TaskNote, "promoted its Postgres by hand") {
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

// TestLargeCopy: to clone or rewind a large database can take days, and so can the replay until the copy is consistent. What is cut off
// begins again, and would never end.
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
				t.Fatalf("%s: no task %s; rule %s: %s", kind, k, l.m.rule, l.m.decision.Why)
			}
			end := Done{ID: task.ID, Result: r}
			if task.Limit < long {
				end = Done{ID: task.ID, Err: context.DeadlineExceeded}
			}
			l.now += min(long, task.Limit)
			l.receive(1, cluster.Envelope{Status: &primary})
			l.step(Tick{})
			if l.step(end); l.m.node.taskFailure != "" || l.latestTask(TaskKill) != nil {
				t.Fatalf("%s: the task %s is cut off: %s", kind, k, l.m.node.taskFailure)
			}
		}
		l.receive(1, cluster.Envelope{Status: &primary})
		l.finishTask(TaskLook, data)
		takesLong(kind, copied)
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		takesLong(TaskRecovery, Result{})
		if !l.m.pg.Running {
			t.Errorf("%s: the copy does not run; rule %s: %s", kind, l.m.rule, l.m.decision.Why)
		}
	}
}

// TestFloorAfterAFailedRewind: what is left of a rewind that failed shows no end of WAL. The clone still has to reach what the node may have
// acknowledged (PROTOCOL 8.4).
func TestFloorAfterAFailedRewind(t *testing.T) {
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, Port: 5432, Serving: true, Checkpoint: true}
	l := newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &primary})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x2000}})
	rewind := l.latestTask(TaskRewind)
	if rewind == nil || rewind.Floor.LSN == 0 {
		t.Fatalf("rewind %+v; rule %s: %s", rewind, l.m.rule, l.m.decision.Why)
	}
	l.step(Done{ID: rewind.ID, Err: context.DeadlineExceeded})
	if l.m.node.floor != rewind.Floor {
		t.Errorf("the floor on the volume is %s, the one that counts %s", rewind.Floor, l.m.node.floor)
	}
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskInterrupted})
	if clone := l.latestTask(TaskClone); clone == nil || clone.Floor.Compare(rewind.Floor) < 0 {
		t.Errorf("the floor was %s; clone %+v; rule %s: %s", rewind.Floor, clone, l.m.rule, l.m.decision.Why)
	}
}

// TestFloorWithoutData: somebody has emptied the data directory of a node that may have acknowledged commits, and left the rest of its volume.
// A standby may lack them, although it is as far as the primary was when it last told. So the node clones the primary (PROTOCOL 8.4).
func TestFloorWithoutData(t *testing.T) {
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	l := newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}})
	l.receive(3, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Known: true, Streaming: true, Position: at, Port: 5432}})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskEmpty})
	if clone := l.latestTask(TaskClone); clone == nil || clone.Host != "a" || clone.Floor != at {
		t.Errorf("clone %+v; rule %s: %s", clone, l.m.rule, l.m.decision.Why)
	}
}
