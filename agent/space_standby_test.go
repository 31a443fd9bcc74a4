// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// fullDisk is the standby b, whose Postgres exits at every start because its disk is full.
type fullDisk struct {
	*harness
	primary, other cluster.Status
	data           Result
	starts         int
}

func newFullDisk(t *testing.T) *fullDisk {
	t.Helper()
	ahead := cluster.Position{Timeline: 2, LSN: 0x9000}
	l := &fullDisk{
		harness: newStandby(t),
		primary: cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true, Checkpoint: true, Known: true, Position: ahead},
		other:   cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true, Known: true, Position: ahead},
		data:    Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}},
	}
	l.step(spaceWith(0, 0))
	l.step(Exited{Why: "No space left on device"})
	return l
}

// run lets time pass until a clone begins, and returns that.
func (l *fullDisk) run(d time.Duration) *Task {
	for end := l.now + d; l.now < end; l.now += 100 * time.Millisecond {
		l.receive(1, cluster.Envelope{Status: &l.primary})
		l.receive(3, cluster.Envelope{Status: &l.other})
		switch {
		case l.m.tasks.inForeground(TaskInspect):
			l.finishTask(TaskInspect, l.data)
		case l.m.tasks.inForeground(TaskStartStandby):
			l.starts++
			l.finishTask(TaskStartStandby, Result{})
			l.step(Exited{Why: "No space left on device"})
		case l.m.tasks.inForeground(TaskClone):
			return l.latestTask(TaskClone)
		}
	}
	return nil
}

// TestFullStandbyWaitsForSpace: restarts on a full disk become rare, and one follows at once when there is space.
func TestFullStandbyWaitsForSpace(t *testing.T) {
	l := newFullDisk(t)
	if l.run(20 * time.Second); l.starts < freeFullStarts+1 || l.starts > 8 {
		t.Errorf("%d starts in 20 s", l.starts)
	}
	if l.step(spaceWith(500, 0)); !l.m.tasks.inForeground(TaskStartStandby) {
		t.Errorf("not started; rule %s", l.m.decision.rule)
	}
}

// TestFullStandbyIsCloned: a full standby replaces data that two other nodes have, and waits longer after each attempt
// that does not fit (PROTOCOL 8.5.b).
func TestFullStandbyIsCloned(t *testing.T) {
	l := newFullDisk(t)
	for _, delay := range []time.Duration{minFullCloneDelay, 2 * minFullCloneDelay} {
		if c := l.run(delay - time.Second); c != nil {
			t.Fatalf("cloned before %s have passed", delay)
		}
		c := l.run(3 * time.Second)
		if c == nil || !c.GivenUp || c.Host != "a" || c.Floor != l.data.Position {
			t.Fatalf("after %s: rule %s, %+v", delay, l.m.decision.rule, c)
		}
		l.step(Tick{})
		l.step(Done{ID: c.ID, Err: ErrNoSpace})
	}
}

// TestStandbyWithoutWALIsCloned: a standby was away so long that its WAL is gone, and two copies do not fit.
func TestStandbyWithoutWALIsCloned(t *testing.T) {
	l := newFullDisk(t)
	l.step(spaceWith(2000, 0))
	l.m.node.walGone = true
	for began := l.now; ; {
		c := l.run(time.Minute)
		if c == nil || l.now > began+2*minFullCloneDelay || c.GivenUp && l.now < began+minFullCloneDelay {
			t.Fatalf("after %s: %+v", l.now-began, c)
		}
		if c.GivenUp {
			return
		}
		l.step(Done{ID: c.ID, Err: ErrOldDataKept})
	}
}

// TestFullStandbyKeepsNeededData: only an operator may delete data that the cluster could need (PROTOCOL 8.5.b, I8).
func TestFullStandbyKeepsNeededData(t *testing.T) {
	for name, change := range map[string]func(*fullDisk){
		"the other standby is down":  func(l *fullDisk) { l.other.Streaming = false },
		"it is behind":               func(l *fullDisk) { l.other.Position.LSN = 0x2000 },
		"it is full too":             func(l *fullDisk) { l.other.Disk.Short = "full" },
		"the primary does not serve": func(l *fullDisk) { l.primary.Serving = false },
		"the primary has less WAL":   func(l *fullDisk) { l.primary.Position.LSN = 0x2000 },
		"commits may have been lost": func(l *fullDisk) { l.st.Epochs[1].Lossy, l.data.DiskTL = true, 1 },
		"clones are not allowed":     func(l *fullDisk) { l.m.opt.Rejoin.NoClone = true },
		"there is space":             func(l *fullDisk) { l.step(spaceWith(50, 0)) },
	} {
		l := newFullDisk(t)
		change(l)
		if c := l.run(3 * minFullCloneDelay); c != nil {
			t.Errorf("%s: %+v", name, c)
		}
	}
}

// TestStatusHasBudget: the status tells the cluster of missing inodes and full tablespaces (PROTOCOL 12.14).
func TestStatusHasBudget(t *testing.T) {
	l, seen := newStandby(t), spaceWith(5000, 0).Space
	l.step(SpaceSeen{seen.WithInodes(cluster.Quota{Total: 65536, Free: 2})})
	if s := l.m.Status(); s.Eligible || !strings.Contains(s.WhyNot, "2 of 65536 inodes") || s.Disk.Short == "" {
		t.Errorf("without inodes: %q, %+v", s.WhyNot, s.Disk)
	}
	l.step(SpaceSeen{seen.WithTablespace(cluster.FileSystem{Path: "/cold", Bytes: cluster.Quota{Total: 1 << 30}})})
	if s := l.m.Status(); !s.Eligible || s.CandidatePenalty() != 1 || !strings.Contains(strings.Join(s.Advice, ""), "/cold") {
		t.Errorf("with a full tablespace: %q, %+v", s.Advice, s.Disk)
	}
}
