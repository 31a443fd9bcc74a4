// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLeaseEndsAStop: a primary that is stopping keeps its deadline when the others begin an election. Otherwise two
// Postgres could write if the stop takes long (PROTOCOL 4.5, I2).
func TestLeaseEndsAStop(t *testing.T) {
	l := newPrimary(t)
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Leaving: &cluster.Leaving{}})
	}
	l.step(StopRequested{})
	l.step(Tick{})
	if l.latestTask(TaskStop) == nil {
		t.Fatalf("no stop in place: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	l.beginElection(cluster.CauseTimeout)
	if l.m.watchdog.deadline == 0 {
		t.Error("the election takes the deadline away")
	}
	l.now += 3 * time.Second
	l.step(Tick{})
	if l.latestTask(TaskKill) == nil {
		t.Fatal("not killed at the end of its lease")
	}
}

// TestStackThatStops: a standby that stops stays up for a primary that stops too, which needs its grants. A primary
// that has switched over does not wait if no node is left that could be elected (PROTOCOL 10.3).
func TestStackThatStops(t *testing.T) {
	l := newStandby(t)
	l.receive(1, cluster.Envelope{Leaving: &cluster.Leaving{Primary: true}})
	l.step(StopRequested{})
	l.now += standbyWait
	if l.step(Tick{}); l.latestTask(TaskStop) != nil {
		t.Error("leaves before the primary")
	}
	l.now += standbyWaitForPrimary - standbyWait
	if l.step(Tick{}); l.latestTask(TaskStop) == nil {
		t.Error("waits longer than a stop of Docker's takes")
	}

	p := newPrimary(t)
	p.observeSenders(2, 3)
	p.step(StopRequested{})
	p.finishTask(TaskCheckpoint, Result{})
	p.observeSenders(2, 3)
	p.passClientHold()
	p.finishTask(TaskSwitchover, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3100}})
	exits := func() bool { return slices.ContainsFunc(p.all, func(a Action) bool { _, ok := a.(Exit); return ok }) }
	if p.step(Tick{}); exits() {
		t.Error("leaves before another is elected")
	}
	for _, i := range []cluster.Incarnation{2, 3} {
		p.receive(i, cluster.Envelope{Leaving: &cluster.Leaving{}})
	}
	if p.step(Tick{}); !exits() {
		t.Error("waits for a successor although none can be elected")
	}
}

// TestStopSkipsUselessCheckpoint: the target says that it stops too, just after the primary has begun to switch over. The
// shutdown then waits for no checkpoint, and no failed task is reported.
func TestStopSkipsUselessCheckpoint(t *testing.T) {
	p := newPrimary(t)
	p.observeSenders(2, 3)
	p.step(StopRequested{})
	id := p.latestTask(TaskCheckpoint).ID
	if slices.Contains(p.step(Tick{}), Action(Cancel{ID: id})) {
		t.Fatal("it cancels the checkpoint for a target that stays")
	}
	for _, i := range []cluster.Incarnation{2, 3} {
		p.receive(i, cluster.Envelope{Leaving: &cluster.Leaving{}})
	}
	if !slices.Contains(p.all, Action(Cancel{ID: id})) {
		t.Fatal("the checkpoint goes on")
	}
	p.step(Done{ID: id, Err: context.Canceled})
	p.step(Tick{})
	if p.latestTask(TaskStop) == nil || p.m.node.taskFailure != "" {
		t.Errorf("the stop is %v, and the failure %q", p.latestTask(TaskStop), p.m.node.taskFailure)
	}
}

// TestGoodbyeAfterPostgres: PID 1 says goodbye and exits only after Postgres has exited, in whichever way that happens
// (PROTOCOL 6.1).
func TestGoodbyeAfterPostgres(t *testing.T) {
	l := newStandby(t)
	exited := func() bool {
		for _, a := range l.all {
			if _, ok := a.(Exit); ok {
				return true
			}
		}
		return false
	}
	l.step(StopRequested{})
	l.now += standbyWait
	l.step(Tick{})
	stop := l.latestTask(TaskStop)
	if stop == nil || exited() {
		t.Fatalf("stop %+v, leaves: %v", stop, exited())
	}
	l.step(Done{ID: stop.ID, Err: errors.New("postgres does not end")})
	l.step(Tick{})
	if l.latestTask(TaskKill) == nil || exited() {
		t.Fatalf("kill %+v, leaves: %v", l.latestTask(TaskKill), exited())
	}
	l.step(Killed{ID: l.latestTask(TaskKill).ID})
	if exited() {
		t.Fatal("leaves while processes may still be there")
	}
	if l.finishTask(TaskKill, Result{}); !exited() {
		t.Fatal("stays")
	}
}

// TestGoodbyeAfterStart: a Postgres that is still starting counts as running.
func TestGoodbyeAfterStart(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.step(StopRequested{})
	l.step(StopRequested{})
	if l.latestTask(TaskStartStandby) == nil || l.latestTask(TaskKill) == nil || l.m.stop.exited {
		t.Fatalf("start %+v, kill %+v, leaves: %v", l.latestTask(TaskStartStandby), l.latestTask(TaskKill), l.m.stop.exited)
	}
	if l.finishTask(TaskKill, Result{}); !l.m.stop.exited {
		t.Fatal("stays")
	}
}

// TestLongShutdown: a large Postgres needs long for its last checkpoint. It gets the time that PGQUORUM_STOP_TIMEOUT
// leaves, unless others wait to take over.
func TestLongShutdown(t *testing.T) {
	for _, c := range []struct {
		timeout time.Duration
		paused  bool
		want    time.Duration
	}{{8 * time.Second, true, ShutdownLimit}, {2 * time.Minute, false, ShutdownLimit}, {2 * time.Minute, true, 119 * time.Second}} {
		l := newPrimary(t)
		l.m.opt.StopTimeout, l.m.stop.at, l.m.st.Paused = c.timeout, l.m.now, c.paused
		if stop := l.m.shutdownTask(false); max(stop.Shutdown, ShutdownLimit) != c.want || stop.Limit <= c.want {
			t.Errorf("%+v: Postgres gets %s and the task %s", c, stop.Shutdown, stop.Limit)
		}
	}
}

// TestLateStop: a primary that is killed at the end of its stop, because its checkpoint takes so long, notifies the
// others before it exits.
func TestLateStop(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.StopTimeout = time.Second
	l.observeSenders(2, 3)
	l.step(StopRequested{})
	if l.latestTask(TaskCheckpoint) == nil {
		t.Fatal("no switchover begins")
	}
	l.grantLeases()
	l.now += 1100 * time.Millisecond
	l.step(Tick{})
	exited := func() bool { return slices.ContainsFunc(l.all, func(a Action) bool { _, ok := a.(Exit); return ok }) }
	if l.finishTask(TaskKill, Result{}); exited() {
		t.Fatal("it exits before it has notified the others")
	}
	l.step(PromiseSaved{Epoch: 3})
	if d := l.m.leader.down; d == nil || !d.Killed { // it is the raft leader itself, so it sends no message
		t.Errorf("the others are not notified: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	if l.step(Tick{}); !exited() {
		t.Error("it stays")
	}
}

// TestForcedStopKillsOrphans: the postmaster dies during a switchover's shutdown, and a second signal follows. Its
// backends may live on, so they are killed before PID 1 says goodbye (PROTOCOL 6.1).
func TestForcedStopKillsOrphans(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(StopRequested{})
	l.finishTask(TaskCheckpoint, Result{})
	l.passClientHold()
	if !l.m.tasks.inForeground(TaskSwitchover) {
		t.Fatal("the shutdown has not begun")
	}
	l.step(Exited{Why: "postmaster killed"})
	if l.step(StopRequested{}); l.m.stop.exited || !l.m.tasks.inForeground(TaskKill) {
		t.Errorf("exited: %t, task %+v", l.m.stop.exited, l.m.tasks.foreground)
	}
}

// TestStopDuringClone: a stop does not wait for a clone, which may take hours.
func TestStopDuringClone(t *testing.T) {
	st := healthyState()
	st.D.Set = []cluster.Incarnation{1, 3}
	l := newHarness(t, 2, st, nil)
	l.receive(1, cluster.Envelope{Status: &cluster.Status{
		Role: cluster.RoleServing, Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000000}, Port: 5432, Serving: true, Checkpoint: true,
	}})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	if l.latestTask(TaskClone) == nil {
		t.Fatalf("no clone: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	l.step(StopRequested{})
	l.now += standbyWait
	if !slices.Contains(l.step(Tick{}), Action(Exit{})) {
		t.Error("the node waits for its clone")
	}
}

// TestStandbyInFullStop: when all nodes stop, a standby shuts down beside the primary once its stream has ended, and stays for
// the grants (PROTOCOL 10.3).
func TestStandbyInFullStop(t *testing.T) {
	for name, c := range map[string]struct {
		thirdStops, streams, want bool
	}{
		"all stop":                   {thirdStops: true, want: true},
		"commits may still need it":  {thirdStops: true, streams: true},
		"the third could be elected": {},
	} {
		l := newStandby(t)
		l.receive(1, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Serving: true, Leaving: true}})
		l.receive(1, cluster.Envelope{Leaving: &cluster.Leaving{Primary: true}})
		if c.thirdStops {
			l.receive(3, cluster.Envelope{Leaving: &cluster.Leaving{}})
		}
		l.step(StopRequested{})
		l.step(Observed{PG: Facts{Running: true, Streaming: c.streams}})
		if stops := l.latestTask(TaskStop) != nil; stops != c.want {
			t.Errorf("%s: it shuts down: %t", name, stops)
		}
	}
}
