// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestSlowStart: a primary whose Postgres takes long to start in place is given up if another node can serve (PROTOCOL 5.1.b).
func TestSlowStart(t *testing.T) {
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	l.finishTask(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grantLeases()
	start := l.latestTask(TaskPrimary)
	if start == nil {
		t.Fatalf("Postgres is not started: rule %s: %s", l.m.rule, l.m.decision.Why)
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
		t.Fatalf("given up too early: %s", l.m.decision.Why)
	}
	if pass(2 * time.Second); l.latestTask(TaskKill) == nil {
		t.Fatalf("it goes on starting: rule %s: %s", l.m.rule, l.m.decision.Why)
	}
}

// TestLateStop: a primary that is killed at the end of its stop, because its checkpoint takes so long, tells the others before it leaves.
func TestLateStop(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.StopTimeout = time.Second
	l.observeSenders(2, 3)
	l.step(StopAsked{})
	if l.latestTask(TaskCheckpoint) == nil {
		t.Fatal("no hand-over begins")
	}
	l.grantLeases()
	l.now += 1100 * time.Millisecond
	l.step(Tick{})
	leaves := func() bool { return slices.ContainsFunc(l.all, func(a Action) bool { _, ok := a.(Exit); return ok }) }
	if l.finishTask(TaskKill, Result{}); leaves() {
		t.Fatal("it leaves before it has told anybody")
	}
	l.step(PromiseSaved{Epoch: 3})
	if d := l.m.leader.down; d == nil || !d.Killed { // it is the leader itself, so it sends no message
		t.Errorf("the others are not told: rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	if l.step(Tick{}); !leaves() {
		t.Error("it stays")
	}
}

// TestHalfStarted: if nobody knows whether Postgres runs, it is killed and started again.
func TestHalfStarted(t *testing.T) {
	for _, err := range []error{errors.New("the file cannot be written"), fmt.Errorf("%w: it replays", ErrHalfStarted)} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
		l.finishTask(TaskRecovery, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		l.step(Done{ID: l.latestTask(TaskOrder).ID, Err: err})
		if killed := l.latestTask(TaskKill) != nil; killed != errors.Is(err, ErrHalfStarted) {
			t.Errorf("%v: killed %v", err, killed)
		}
	}
}

// TestUnkillable: while a process cannot be killed, the node does nothing else. Its status has to say why.
func TestUnkillable(t *testing.T) {
	l := newPrimary(t)
	l.step(Exited{Why: "killed by signal 9"})
	l.step(Done{ID: l.latestTask(TaskKill).ID, Err: errors.New("wait for the end of 1 processes")})
	if got := l.m.Status().Trouble; got != "ending Postgres at once: wait for the end of 1 processes" {
		t.Errorf("its trouble is %q", got)
	}
	if l.finishTask(TaskKill, Result{}); l.m.Status().Trouble != "killed by signal 9" {
		t.Errorf("the process has ended, and its trouble is %q", l.m.Status().Trouble)
	}
}

// TestAbsent: a standby whose Postgres ended just as its start was done is not believed to run for ever.
func TestAbsent(t *testing.T) {
	l := newStandby(t)
	l.step(Absent{})
	l.now += time.Minute
	if l.step(Tick{}); l.m.pg.Running || l.latestTask(TaskLook) == nil && l.latestTask(TaskRecovery) == nil {
		t.Errorf("it is not started again: rule %s: %s", l.m.rule, l.m.decision.Why)
	}
}

// TestNeedsWAL: a standby that Postgres opens only after it has got more WAL asks the primary first, and starts with it as its upstream.
func TestNeedsWAL(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	data := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}
	l.finishTask(TaskLook, data)
	if first := l.latestTask(TaskRecovery); first == nil || first.Host != "" {
		t.Fatalf("the first start is %+v", first)
	}
	l.step(Done{ID: l.latestTask(TaskRecovery).ID, Err: fmt.Errorf("%w: 65 subtransactions", ErrNeedsWAL)})
	l.finishTask(TaskKill, Result{})
	l.now += time.Minute // after the pause that follows a failure
	l.step(Tick{})
	l.finishTask(TaskLook, data)
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	if again := l.latestTask(TaskRecovery); again == nil || again.App != "b.e2" {
		t.Errorf("the next start is %+v, rule %s: %s", again, l.m.rule, l.m.decision.Why)
	}
}

// TestUnopenedDonor shows a known defect, and is to be turned round when that is mended. A node that may not win has the last WAL, and its
// Postgres lets nobody in without more (PROTOCOL 5.6.g). It starts again and again, and never hands its WAL over.
func TestUnopenedDonor(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Priority = 0 })
	l.beginElection(cluster.CauseLeaseLapsed)
	l.step(PromiseSaved{Epoch: 3})
	data := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}
	ask := cluster.Attach{Epoch: 2, Election: l.st.Election.Index, Claim: cluster.Position{Timeline: 2, LSN: 0x2000}}
	for range 3 {
		l.finishTask(TaskLook, data)
		l.receive(3, cluster.Envelope{Attach: &ask})
		if len(l.sent(3, func(e cluster.Envelope) bool { return e.Diverged != nil && e.Diverged.Retry })) != 1 {
			t.Fatalf("the taker is not put off: %+v", l.out)
		}
		// Only a start with an upstream, or for a promotion, gets past such a transaction: see pgctl.TestContractManySubtransactions.
		start := l.m.task
		if !l.m.taskIs(TaskRecovery) || start.Host != "" || start.Primary {
			t.Fatalf("the start is %+v; rule %s: %s", start, l.m.rule, l.m.decision.Why)
		}
		l.step(Done{ID: start.ID, Err: ErrNeedsWAL})
		l.finishTask(TaskKill, Result{})
		l.now += time.Minute // after the pause that follows a failure
		l.step(Tick{})
	}
}

// TestSourceAway: a rewind that could not begin is tried again, and does not become a copy of all data.
func TestSourceAway(t *testing.T) {
	for _, err := range []error{errors.New("the histories have nothing in common"), fmt.Errorf("%w: all connections are taken", ErrSourceAway)} {
		l := newStandby(t)
		l.m.runTask(Task{Kind: TaskRewind, Limit: time.Hour})
		l.step(Done{ID: l.m.task.ID, Err: err})
		if l.m.node.noRewind == errors.Is(err, ErrSourceAway) {
			t.Errorf("%v: a clone is made: %v", err, l.m.node.noRewind)
		}
	}
}
