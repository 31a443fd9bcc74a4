// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// tickAfter lets time pass, and brings the statuses of the linked nodes.
func (l *harness) tickAfter(d time.Duration) {
	l.now += d
	l.receiveStatuses()
	l.step(Tick{})
}

func TestStopBeforeJoining(t *testing.T) {
	m := New(Options{Self: 1, Name: "a"})
	if out := m.Step(time.Second, StopRequested{}); !slices.Contains(out, Action(Exit{})) {
		t.Errorf("a node without a cluster does not exit: %+v", out)
	}
}

// TestSmartShutdownEndsInTime: when the time is up, the wait for sessions is cancelled once, and nothing is killed.
func TestSmartShutdownEndsInTime(t *testing.T) {
	l := newStandby(t)
	l.m.opt.StopSmart, l.m.opt.StopTimeout = true, 20*time.Second
	l.step(StopRequested{})
	l.tickAfter(standbyWait)
	stop := l.latestTask(TaskStop)
	if stop == nil || stop.Patience < 18*time.Second || stop.Patience > 19*time.Second {
		t.Fatalf("sessions do not get the time that is left, less a second: %+v", stop)
	}
	for _, c := range []struct {
		after   time.Duration
		cancels int
	}{{19 * time.Second, 0}, {2 * time.Second, 1}, {time.Second, 1}} {
		l.tickAfter(c.after)
		cancels := 0
		for _, a := range l.all {
			if cancel, ok := a.(Cancel); ok && cancel.ID == stop.ID {
				cancels++
			}
		}
		if cancels != c.cancels || l.latestTask(TaskKill) != nil {
			t.Fatalf("at %s: %d cancellations, kill: %+v", l.now, cancels, l.latestTask(TaskKill))
		}
	}
}

// TestSecondSignalLimitsShutdown: a shutdown that advances may go on, but only for ShutdownLimit after a second signal
// (PROTOCOL 10.3.a).
func TestSecondSignalLimitsShutdown(t *testing.T) {
	for _, second := range []bool{false, true} {
		l := newStandby(t)
		l.step(StopRequested{})
		l.tickAfter(standbyWait)
		if second {
			l.step(StopRequested{})
		}
		l.tickAfter(ShutdownLimit - time.Second)
		if l.latestTask(TaskStop) == nil || l.latestTask(TaskKill) != nil {
			t.Fatalf("second signal: %t: the shutdown does not get its usual time", second)
		}
		l.tickAfter(2 * time.Second)
		if killed := l.latestTask(TaskKill) != nil; killed != second {
			t.Errorf("second signal: %t, killed: %t", second, killed)
		}
	}
}

// TestStandbyOutlastsDemotedPrimary: the last primary's shutdown needs the lease (PROTOCOL 23.12).
func TestStandbyOutlastsDemotedPrimary(t *testing.T) {
	l := newStandby(t)
	l.apply(cluster.Command{Demote: &cluster.Demote{Epoch: 2}})
	if !l.m.Status().Leaving {
		t.Fatal("the end of the cluster begins no stop")
	}
	l.tickAfter(time.Minute)
	if l.latestTask(TaskStop) != nil {
		t.Fatal("stops before the primary")
	}
	l.step(LinkDown{Inc: 1, Boot: bootOf(1), Out: true})
	l.tickAfter(shutdownIdle + maxDoubt)
	if l.latestTask(TaskStop) == nil {
		t.Error("stays although the primary is gone")
	}
}

// TestStopGuardEnds: the wait ends when the others are healthy, when its time is up, or at a second signal.
func TestStopGuardEnds(t *testing.T) {
	const guard = time.Minute
	linkToC := LinkUp{Inc: 3, Name: "c", Boot: bootOf(3), Out: true, Host: "c"}
	for name, end := range map[string]func(*harness){
		"c is back":       func(l *harness) { l.step(linkToC); l.tickAfter(0) },
		"the time is up":  func(l *harness) { l.tickAfter(guard) },
		"a second signal": func(l *harness) { l.step(StopRequested{}) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newStandby(t)
			l.m.opt.StopGuard = guard
			l.receiveStatuses()
			l.step(StopRequested{})
			l.tickAfter(stopGuardMinWait / 2)
			if s := l.m.Status(); !s.Guarded || s.Leaving {
				t.Fatal("does not wait to hear whether the others stop too")
			}
			l.step(LinkDown{Inc: 3, Boot: bootOf(3), Out: true})
			l.tickAfter(guard / 2)
			if l.m.Status().Leaving || l.m.stop.guard.waiting != "c is not reachable" {
				t.Fatalf("does not wait for c: %+v", l.m.stop)
			}
			end(l)
			if s := l.m.Status(); s.Guarded || !s.Leaving {
				t.Errorf("still waits: %+v", l.m.stop)
			}
		})
	}
}
