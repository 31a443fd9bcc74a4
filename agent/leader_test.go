// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestOutageWithoutAMajority: the outage in the history begins when the primary lost its lease, and not when a majority
// was back.
func TestOutageWithoutAMajority(t *testing.T) {
	const away = 25 * time.Second
	l := newPrimary(t)
	l.outlastSuspension()
	l.finishTask(TaskKill, Result{})
	l.now += away
	l.step(RaftChanged{Term: 3, Leader: 1})
	for range 3 {
		for _, i := range []cluster.Incarnation{2, 3} {
			l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Known: true}})
		}
		l.grantLeases()
		l.step(PromiseSaved{Epoch: 3})
		l.now += 100 * time.Millisecond
	}
	c := l.proposed(func(c cluster.Command) bool { return c.BeginElection != nil })
	if c == nil || c.BeginElection.Silent < away.Milliseconds() || c.BeginElection.Silent == cluster.SilentUnknown {
		t.Errorf("proposed %+v, by rule %s", c, l.m.decision.rule)
	}
}

// TestOutageOfAHungPostgres: the time in which the primary was reachable but no client could commit, belongs to the
// outage.
func TestOutageOfAHungPostgres(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	stuck := cluster.StuckDeadline.Milliseconds()
	l.m.leader.hasServed = false // as after a start
	if got := l.m.outage.lengthMS(nil); got != cluster.SilentUnknown {
		t.Errorf("a node that has not seen the primary serve knows of an outage of %d ms", got)
	}
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RolePromoting, Epoch: 2}})
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Serving: true, Epoch: 2, StuckMS: stuck}})
	if got := l.m.outage.lengthMS(nil); got != stuck {
		t.Errorf("the outage is %d ms", got)
	}
	l.now += 30 * time.Second // it was away, and no majority was left. It is heard again, but does not serve
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleDown, Epoch: 2}})
	if got := l.m.outage.lengthMS(nil); got < 30_000 || got == cluster.SilentUnknown {
		t.Errorf("after its return the outage is %d ms", got)
	}
}

// TestOutageCountsEveryHang: also one of the postmaster, one whose measure lags, and one that a command cuts short. One
// that has ended does not count.
func TestOutageCountsEveryHang(t *testing.T) {
	for name, c := range map[string]struct {
		statuses []cluster.Status // a second apart
		want     int64
	}{
		"postmaster": {[]cluster.Status{{ShutMS: 9000}, {ShutMS: 10_000}}, 10_000},
		"slow polls": {[]cluster.Status{{StuckMS: 6000}, {StuckMS: 6000}, {StuckMS: 6000}}, 8000},
		"short":      {[]cluster.Status{{StuckMS: 2000}}, 2000},
		"over":       {[]cluster.Status{{StuckMS: 5000}, {StuckMS: 20}}, 0},
	} {
		l := newStandby(t)
		l.now += time.Minute
		for _, s := range c.statuses {
			s.Role, s.Serving, s.Epoch, s.LeaseLeftMS = cluster.RoleServing, true, 2, 1500
			l.now += time.Second - time.Millisecond // a step of the harness takes the rest
			l.receive(1, cluster.Envelope{Status: &s})
		}
		if got := l.m.outage.lengthMS(nil); got != c.want {
			t.Errorf("%s: the outage is %d ms, want %d", name, got, c.want)
		}
	}
}

// TestOutageCountsAShutdown: nobody can log in from the moment at which somebody signals the postmaster.
func TestOutageCountsAShutdown(t *testing.T) {
	l := newPrimary(t)
	l.now += 5 * time.Second
	l.m.node.down = &cluster.PgDown{Epoch: 2, Cause: cluster.CausePgDown, Killed: true}
	l.m.watchdog.deadline = 0
	l.m.onExited(Exited{Why: "postgres exited", Shutdown: 3 * time.Second})
	l.m.now += time.Second
	l.m.raftLeader = l.m.opt.Self
	l.m.reportPrimaryDown()
	if d := l.m.leader.down; d == nil || d.ForMS != 4000 {
		t.Errorf("the primary reports %+v", d)
	}
}

// TestLongReplay: a new primary does not time out until 10 s after the last progress of a replay that it waits for
// (PROTOCOL 5.1.f).
func TestLongReplay(t *testing.T) {
	for name, c := range map[string]struct {
		phase  cluster.Phase
		node   cluster.Incarnation
		status cluster.Status
		step   cluster.LSN
		waits  bool
	}{
		"its own":                   {cluster.PhasePromoting, 1, cluster.Status{}, 1, true},
		"its own makes no progress": {cluster.PhasePromoting, 1, cluster.Status{}, 0, false},
		"another one, too early":    {cluster.PhasePromoting, 3, cluster.Status{Eligible: true}, 1, false},
		"a standby":                 {cluster.PhasePromoted, 3, cluster.Status{Eligible: true}, 1, true},
		"a standby starts":          {cluster.PhasePromoted, 3, cluster.Status{Eligible: true, Task: string(TaskStartStandby)}, 0, true},
		"a new copy starts":         {cluster.PhasePromoted, 3, cluster.Status{Eligible: true, Copying: true, Task: string(TaskStartStandby)}, 0, false},
		"a standby streams":         {cluster.PhasePromoted, 3, cluster.Status{Eligible: true, Streaming: true}, 1, false},
		"a standby crashes":         {cluster.PhasePromoted, 3, cluster.Status{Task: string(TaskStartStandby)}, 1, false},
	} {
		l := newStandby(t)
		l.m.st.Phase = c.phase
		l.m.leader.becomeLeader(l.m.now)
		l.m.leader.hasServed = false
		var v *cluster.LeaderView
		for range 20 {
			l.m.now += time.Second
			c.status.ReplayLSN += c.step
			p := l.m.peers.get(c.node)
			p.status, p.statusAt = &c.status, l.m.now
			v = l.m.leaderView()
		}
		if idle := v.EpochAge - v.Replayed; (idle == 0) != c.waits || !c.waits && v.Replayed != 0 {
			t.Errorf("%s: of %s, the last %s count", name, v.EpochAge, idle)
		}
	}
}

// TestPrimaryHeardBeforeItsElection: a node that starts may hear the primary before it has applied the raft log. It must not
// take that primary for one that has never served (PROTOCOL 5.1.f).
func TestPrimaryHeardBeforeItsElection(t *testing.T) {
	for epoch, want := range map[cluster.Epoch]bool{1: false, 2: true} {
		l := newStandby(t)
		serves := cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Serving: true, Epoch: epoch}}
		l.receive(1, serves)
		l.m.newEpoch()
		l.receive(1, serves)
		if known := l.m.outage.lengthMS(nil) != cluster.SilentUnknown; known != want {
			t.Errorf("in epoch 2, a status of epoch %d shows that the primary has served: %t", epoch, known)
		}
	}
}
