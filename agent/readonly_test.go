// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// finishReadOnlyTask ends the task that tells Postgres about new writes, and reports what that was.
func (l *harness) finishReadOnlyTask() *Task {
	l.t.Helper()
	l.all = nil
	l.now += readOnlyInterval
	l.step(Tick{})
	t := l.latestTask(TaskSetReadOnly)
	if t != nil {
		l.finishTask(TaskSetReadOnly, Result{})
	}
	return t
}

// TestRefuseWrites: a primary whose disk is nearly full takes no new writes until there is clearly more free space. It
// reports that (PROTOCOL 12.11).
func TestRefuseWrites(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	if l.step(spaceWith(5000, 128)); l.finishReadOnlyTask() != nil || l.m.Status().Refuses != "" {
		t.Fatal("refused on a disk with free space")
	}
	for _, c := range []struct {
		free     uint64
		runsTask bool // again
		refuse   bool
		end      cluster.Sessions
	}{
		{191, true, true, ""}, {383, false, true, ""}, {95, true, true, cluster.SessionsWriting}, {384, true, false, ""}, {191, true, true, ""},
	} {
		l.m.space.samples = nil // it fills slowly
		l.step(spaceWith(c.free, 128))
		got := l.finishReadOnlyTask()
		if (got != nil) != c.runsTask || got != nil && (got.Refuse != c.refuse || got.End != c.end) {
			t.Errorf("%d MB free: %+v", c.free, got)
		}
		if s := l.m.Status(); (s.Refuses != "") != c.refuse || c.refuse && !strings.Contains(s.Refuses, "SET default_transaction_read_only = off") {
			t.Errorf("%d MB free: reports %q", c.free, s.Refuses)
		}
	}
	if l.latestTask(TaskReclaimWAL) == nil && !l.m.tasks.inBackground(TaskReclaimWAL) {
		t.Error("no checkpoint, after which old WAL could be removed")
	}
	l.step(Exited{Why: "killed"})
	if l.m.readOnly != (readOnlyState{}) {
		t.Errorf("the next run of Postgres begins with %+v", l.m.readOnly)
	}
}

// TestFillingFast: long transactions are terminated at once if the disk is about to fill up, and only then
// (PROTOCOL 12.11.d).
func TestFillingFast(t *testing.T) {
	for _, c := range []struct {
		before, free uint64
		ago          time.Duration
		ends         bool
	}{{800, 383, time.Second, true}, {700, 383, time.Second, false}, {5000, 384, time.Second, false}, {800, 383, 3 * time.Second, false}} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		l.m.space.samples = []spaceSample{{l.m.now - c.ago, spaceWith(c.before, 128).Space}}
		l.step(spaceWith(c.free, 128))
		got := l.finishReadOnlyTask()
		if (got != nil) != c.ends || got != nil && (!got.Refuse || got.End != cluster.SessionsWriting || got.Since != readOnlyInterval) {
			t.Errorf("%d MB free, and %d MB %s ago: %+v", c.free, c.before, c.ago, got)
		}
	}
}

// TestSwitchoverForDiskSpace: a primary with little free space switches over to a standby with clearly more, and tries
// that once in a while (PROTOCOL 12.11.b).
func TestSwitchoverForDiskSpace(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	reportFreeSpace := func() {
		l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, DiskFree: 5 << 30}})
	}
	reportFreeSpace()
	l.step(spaceWith(383, 128))
	if l.finishReadOnlyTask(); l.m.handover.active() {
		t.Fatal("at once, though the other may have the same disk")
	}
	l.m.readOnly.betterNodeSince -= cluster.StatusFresh
	l.finishReadOnlyTask()
	if l.m.handover.target != 2 || l.latestTask(TaskCheckpoint) == nil {
		t.Fatalf("no switchover: %+v", l.m.handover)
	}
	l.step(Done{ID: l.latestTask(TaskCheckpoint).ID, Err: errors.New("interrupted")})
	if l.m.handover.active() {
		t.Fatal("it has failed")
	}
	reportFreeSpace()
	if l.finishReadOnlyTask(); l.m.handover.active() {
		t.Error("tried again at once")
	}
	l.m.space.switchedOverAt -= spaceSwitchoverInterval
	reportFreeSpace()
	if l.finishReadOnlyTask(); !l.m.handover.active() {
		t.Error("never tried again")
	}
}

// TestCommitLimit: sessions that have waited for standbys for PGQUORUM_COMMIT_TIMEOUT are terminated, and new writes
// refused until enough standbys stream. That no session waits any more does not count as progress, so that another node
// may still take over (PROTOCOL 3.6).
func TestCommitLimit(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.CommitLimit = 5 * time.Second
	stuck := Facts{Running: true, ReadWrite: true, Stuck: 4 * time.Second}
	if l.step(Observed{PG: stuck}); l.finishReadOnlyTask() != nil {
		t.Fatal("too early")
	}
	stuck.Stuck = 5 * time.Second
	l.step(Observed{PG: stuck})
	if w := l.finishReadOnlyTask(); w == nil || !w.Refuse || w.End != cluster.SessionsWaiting {
		t.Fatalf("%+v", w)
	}
	l.observeSenders()
	l.m.readOnly.stuck -= 20 * time.Second
	if w := l.finishReadOnlyTask(); w != nil || l.m.Status().Refuses == "" {
		t.Errorf("no standby is back: %+v", w)
	}
	if s := l.m.Status(); s.StuckMS < 25000 {
		t.Errorf("no progress for %d ms only", s.StuckMS)
	}
	l.observeSenders(3)
	if w := l.finishReadOnlyTask(); w == nil || w.Refuse || l.m.Status().StuckMS != 0 {
		t.Errorf("a standby is back: %+v", w)
	}
}
