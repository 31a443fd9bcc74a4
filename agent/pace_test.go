// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// restingPrimary is a primary whose lease is renewed, and whose raft leader reports, for long enough to rest.
func restingPrimary(t *testing.T) *harness {
	t.Helper()
	l := newPrimary(t)
	l.step(RaftChanged{Term: 1, Leader: 2})
	if l.m.Pace().Beat != Beat {
		t.Fatal("it rests right after a change")
	}
	l.beats(restDelay+time.Second, true, true)
	if l.m.Pace().Beat != SlowBeat {
		t.Fatal("it does not rest")
	}
	return l
}

// beats steps the machine at its own pace, with or without grants and statuses from peer 2.
func (l *harness) beats(d time.Duration, grants, statuses bool) {
	for end := l.now + d; l.now < end; {
		gap := l.m.Pace().Beat
		l.now += gap
		l.m.StepAfter(l.now, gap, Tick{Beat: true})
		if grants {
			l.receive(2, cluster.Envelope{Grant: &cluster.Grant{Epoch: 2, T0: int64(l.m.lease.renewedAt), LeaseMS: l.st.LeaseMS, Config: newestConfig(l.st)}})
		}
		if statuses {
			l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true}})
		}
	}
}

// TestRest: slow beats are no stalls and keep the lease. Anything late or new ends the rest (PROTOCOL 5.12).
func TestRest(t *testing.T) {
	l := restingPrimary(t)
	if l.beats(time.Minute, true, true); l.m.Pace() != (Pace{Beat: SlowBeat}) || !l.m.serves() {
		t.Errorf("after a quiet minute: %+v, serves: %t", l.m.Pace(), l.m.serves())
	}
	for name, disturb := range map[string]func(*harness){
		"no grants":       func(l *harness) { l.beats(l.st.Lease()/2+SlowBeat, false, true) },
		"a silent leader": func(l *harness) { l.beats(leaderLate, true, false) },
		"a lost link":     func(l *harness) { l.step(LinkDown{Inc: 3, Out: true}) },
		"a request": func(l *harness) {
			l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
		},
	} {
		l := restingPrimary(t)
		if disturb(l); l.m.Pace().Beat != Beat || !l.m.serves() {
			t.Errorf("after %s: %+v, serves: %t", name, l.m.Pace(), l.m.serves())
		}
	}
}

// TestStarvedPace: one stall does not slow a node down, several do, and that ends by itself.
func TestStarvedPace(t *testing.T) {
	l := newPrimary(t)
	l.step(Exited{Why: "a test"}) // so that it cannot rest
	for stalls, want := range []time.Duration{Beat, Beat, SlowBeat} {
		l.now += time.Second
		if l.m.StepAfter(l.now, time.Second, Tick{}); l.m.Pace().Beat != want || l.m.Pace().Doubt == 0 {
			t.Fatalf("after %d stalls: %+v", stalls+1, l.m.Pace())
		}
	}
	if l.beats(time.Minute, false, true); l.m.Pace() != (Pace{Beat: Beat}) {
		t.Errorf("a minute later: %+v", l.m.Pace())
	}
}

// TestTicksThinOut: a change gets quick ticks at first, and none between the beats once it has dragged on.
func TestTicksThinOut(t *testing.T) {
	l := newPrimary(t)
	l.step(Exited{Why: "a test"})
	if needed, after := l.m.NextTick(); !needed || after != BusyTick {
		t.Errorf("at first: %t, after %s", needed, after)
	}
	l.beats(time.Second, false, true)
	if needed, after := l.m.NextTick(); needed {
		t.Errorf("a second later: after %s", after)
	}
}

// TestUnusedPostgres: a resting node looks at an unused Postgres rarely, and at the first sign of use as often as ever
// (PROTOCOL 5.12).
func TestUnusedPostgres(t *testing.T) {
	poll := func(change func(*Facts)) func(*harness) {
		return func(l *harness) {
			f := l.m.pg
			change(&f)
			l.step(Observed{PG: f})
		}
	}
	editFile := func(l *harness) { l.step(ConfigSeen{Status: &cluster.ConfigStatus{Version: 1}}) }
	for name, use := range map[string]func(*harness){
		"a commit":          poll(func(f *Facts) { f.Position.LSN++ }),
		"a new session":     poll(func(f *Facts) { f.Sessions++ }),
		"a new WAL sender":  poll(func(f *Facts) { f.Senders = append(f.Senders, cluster.Sender{App: "x"}) }),
		"a hung postmaster": poll(func(f *Facts) { f.Shut = time.Millisecond }),
		"no answer":         func(l *harness) { l.step(Unanswered{For: time.Second}) },
		"an edited file":    editFile,
		"a lost link":       func(l *harness) { l.step(LinkDown{Inc: 3, Out: true}) },
	} {
		l := restingPrimary(t)
		editFile(l)
		l.beats(unusedDelay, true, true)
		l.finishTask(TaskMaintenance, Result{})
		last := l.latestTask(TaskMaintenance).ID
		l.finishTask(TaskMaintenance, Result{})
		l.beats(unusedMaintenanceInterval/2, true, true)
		poll(func(*Facts) {})(l)
		if _, every := l.m.PollInterval(); every != unusedPollInterval || !l.m.Pace().Unused || l.latestTask(TaskMaintenance).ID != last {
			t.Fatalf("unused: polls every %s, %+v", every, l.m.Pace())
		}
		use(l)
		if _, every := l.m.PollInterval(); every != idlePollInterval || l.m.Pace().Unused || l.latestTask(TaskMaintenance).ID == last {
			t.Errorf("after %s: polls every %s, %+v", name, every, l.m.Pace())
		}
	}
}

// TestHousekeepingYields: maintenance waits for a new primary and its first clients, but not for long (PROTOCOL 5.5.b).
func TestHousekeepingYields(t *testing.T) {
	for _, servesAfter := range []time.Duration{100 * time.Millisecond, time.Hour} {
		l := newHarness(t, 2, healthyState(), nil)
		began := l.now
		report := func() {
			l.receive(1, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Serving: l.now >= began+servesAfter}})
		}
		report()
		l.followA()
		for l.latestTask(TaskMaintenance) == nil && l.now < began+time.Minute {
			report()
		}
		if got, want := l.now-began, min(servesAfter, maxYield)+yieldToClients; (got - want).Abs() > 10*time.Millisecond {
			t.Errorf("maintenance began after %s, want %s", got, want)
		}
	}
}

// TestHousekeepingYieldsAfterSlowPromotion: the first clients come first, however long they have waited.
func TestHousekeepingYieldsAfterSlowPromotion(t *testing.T) {
	l := newStandby(t)
	for end := l.now + 2*maxYield; l.now < end; {
		l.receive(1, cluster.Envelope{Status: &cluster.Status{Epoch: 2}})
	}
	before := l.m.yields()
	if l.receive(1, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Serving: true}}); before || !l.m.yields() {
		t.Errorf("yields before the admission: %t, after it: %t", before, l.m.yields())
	}
}

// TestCheckpointPrecedesOnlyRejoin: a slow new primary puts off its housekeeping for more than a minute. If its only
// standby needs a rewind or clone, it cannot serve before its first checkpoint, so that one must not wait.
func TestCheckpointPrecedesOnlyRejoin(t *testing.T) {
	l := newPrimary(t)
	l.m.node.serving, l.m.node.promoteTried, l.m.node.hasCheckpoint, l.m.epochAt = false, true, false, l.now
	l.m.peers.get(2).status.Role = cluster.RoleDown
	l.m.startBackgroundTasks()
	if !l.m.yields() || l.m.tasks.inBackground(TaskFirstCheckpoint) {
		t.Fatal("the checkpoint competes with a standby that is about to stream")
	}
	l.m.peers.get(3).status.Role = cluster.RoleDown
	l.m.startBackgroundTasks()
	if !l.m.tasks.inBackground(TaskFirstCheckpoint) {
		t.Fatal("the standbys wait for a checkpoint that waits for them")
	}
}

// TestUnusedWithLogicalDecoding: a logical slot may appear without a sign, unless the first one writes WAL.
func TestUnusedWithLogicalDecoding(t *testing.T) {
	for _, dormant := range []bool{false, true} {
		l := restingPrimary(t)
		l.step(ConfigSeen{Status: &cluster.ConfigStatus{Version: 1}})
		l.beats(unusedDelay, true, true)
		l.finishTask(TaskMaintenance, Result{Decoding: true, Dormant: dormant})
		if got := l.m.unused(); got != dormant {
			t.Errorf("dormant %t: unused %t", dormant, got)
		}
	}
}
