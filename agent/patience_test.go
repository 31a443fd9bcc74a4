// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestTimeoutsGrow: each attempt that runs out of time gives the next one more, until one succeeds (PROTOCOL 5.11).
func TestTimeoutsGrow(t *testing.T) {
	l := newStandby(t)
	attempt := func(took time.Duration, err error) time.Duration {
		l.m.runTask(Task{Kind: TaskCheckAttach, Limit: time.Second})
		task := l.m.tasks.background[len(l.m.tasks.background)-1]
		l.now += min(took, task.Limit)
		l.step(Done{ID: task.ID, Err: err})
		return task.Limit
	}
	for i, c := range []struct {
		took time.Duration
		err  error
		want int // seconds
	}{
		{time.Hour, context.DeadlineExceeded, 1},
		{0, errors.New("refused"), 2},
		{time.Hour, context.DeadlineExceeded, 2},
		{time.Hour, context.DeadlineExceeded, 4},
		{time.Hour, context.DeadlineExceeded, 8},
		{0, nil, 8},
		{0, nil, 1},
	} {
		if got := attempt(c.took, c.err); got != time.Duration(c.want)*time.Second {
			t.Errorf("attempt %d gets %s", i+1, got)
		}
	}
}

// TestWinnerThatAdvances: each further stage restarts the time of a new primary, but a repeated one does not
// (PROTOCOL 5.1.f).
func TestWinnerThatAdvances(t *testing.T) {
	l := newStandby(t)
	l.m.st.Phase = cluster.PhasePromoting
	l.m.leader.becomeLeader(l.m.now)
	l.m.leader.hasServed = false
	follows := func(streams bool, lsn cluster.LSN) cluster.Status {
		return cluster.Status{Role: cluster.RoleFollowing, Streaming: streams, Position: cluster.Position{Timeline: 1, LSN: lsn}}
	}
	for i, c := range []struct {
		node     cluster.Incarnation
		status   cluster.Status
		advances bool
	}{
		{1, cluster.Status{Role: cluster.RoleDown}, false},
		{3, cluster.Status{Role: cluster.RoleFenced}, false},
		{1, cluster.Status{Role: cluster.RolePromoting}, true},
		{1, cluster.Status{Role: cluster.RolePromoting, Task: string(TaskPromote)}, true},
		{3, follows(false, 0x100), true},
		{3, cluster.Status{Role: cluster.RoleFenced}, false},
		{3, follows(false, 0x100), false},
		{3, follows(true, 0x100), true},
		{3, follows(true, 0x1000), true},
		{3, follows(true, 0x2000), false}, // beyond the elected position
	} {
		l.m.now += time.Second
		c.status.Epoch = 2
		p := l.m.peers.get(c.node)
		p.status, p.statusAt = &c.status, l.m.now
		if v := l.m.leaderView(); (v.Replayed == v.EpochAge) != c.advances {
			t.Errorf("status %d: the last progress was %s ago", i, v.EpochAge-v.Replayed)
		}
	}
}

// TestTargetThatGains: a switchover waits for as long as its target comes closer, and after a failure twice as long for
// one that does not (PROTOCOL 10.1.b).
func TestTargetThatGains(t *testing.T) {
	l := newPrimary(t)
	const end = 100 * cluster.SegmentBytes
	second := func(at cluster.LSN) {
		l.now += time.Second
		l.step(Tick{})
		l.grantLeases()
		l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true}})
		l.step(Observed{PG: Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 2, LSN: end}, Senders: []cluster.Sender{
			{App: cluster.SyncName("b", 2, 2), Flush: end, Replay: at, State: "streaming"},
		}}})
	}
	waits := func(gaining int) (seconds int) {
		second(1)
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
		for l.finishTask(TaskCheckpoint, Result{}); l.m.handover.phase == handoverCatchUp && seconds < 100; seconds++ {
			second(cluster.LSN(1 + min(seconds+1, gaining)))
		}
		return seconds
	}
	if got := waits(20); got < 24 || got > 26 {
		t.Errorf("a target that gains for 20 s gets %d s", got)
	}
	if got := waits(0); got < 9 || got > 11 {
		t.Errorf("the next one gets %d s", got)
	}
}

// TestShutdownThatAdvances: a planned stop lets it go on, unless others wait to take over or a second signal has come.
func TestShutdownThatAdvances(t *testing.T) {
	l := newStandby(t)
	if stop := l.m.shutdownTask(false); stop.Idle == 0 || stop.Longest <= ShutdownLimit || stop.Limit <= stop.Longest {
		t.Errorf("a standby: %+v", stop)
	}
	if l.m.stop.forced = true; l.m.shutdownTask(true).Longest != 0 {
		t.Error("it goes on after a second signal")
	}
	if newPrimary(t).m.shutdownTask(false).Longest != 0 {
		t.Error("it goes on while the others wait")
	}
}

// TestStopWaitsForItsCheckpoint: PGQUORUM_STOP_TIMEOUT kills a primary only once its switchover has ceased to advance
// (PROTOCOL 10.2).
func TestStopWaitsForItsCheckpoint(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.StopTimeout = 3 * time.Second
	l.observeSenders(2, 3)
	l.step(StopRequested{})
	second := func() {
		l.now += time.Second
		l.step(Tick{})
		l.grantLeases()
	}
	for range 20 {
		second()
		l.step(Progress{ID: l.latestTask(TaskCheckpoint).ID})
	}
	if l.latestTask(TaskKill) != nil {
		t.Fatal("killed while its checkpoint advances")
	}
	second()
	if second(); l.latestTask(TaskKill) == nil {
		t.Error("not killed 2 s after the last progress")
	}
}
