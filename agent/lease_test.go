// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestRestartedVoterAssumesTheLongestLease: a voter granted under a large L and restarts. The log up to its own
// Register makes L large and then small again. It reports the large one (PROTOCOL 4.2).
func TestRestartedVoterAssumesTheLongestLease(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Boot.Number = 2 })
	l.apply(cluster.Command{SetLease: &cluster.SetLease{LeaseMS: 10000}})
	l.apply(cluster.Command{SetLease: &cluster.SetLease{LeaseMS: 1500}})
	l.apply(cluster.Command{Register: &cluster.Register{Inc: 2, Boot: cluster.Boot{Number: 2, ID: 2}, Boots: []cluster.Boot{bootOf(2)}, Program: program}})
	r := l.reportAfterFence()
	if r.Lease() != 10*time.Second || r.GrantAge() > 100*time.Millisecond {
		t.Fatalf("reports a grant of %s, %s ago", r.Lease(), r.GrantAge())
	}
}

// TestVoterRemembersItsOwnGrants: once a voter is registered, it knows what it has granted. If L becomes longer and
// nobody has asked for a grant since, nobody has to wait for the longer one.
func TestVoterRemembersItsOwnGrants(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.now += 5 * time.Second
	l.receive(1, cluster.Envelope{Renew: &cluster.Renew{Epoch: 2, T0: 1, LeaseMS: 2000, Config: 1}})
	if len(l.sent(1, func(e cluster.Envelope) bool { return e.Grant != nil })) != 1 {
		t.Fatal("no grant")
	}
	l.apply(cluster.Command{SetLease: &cluster.SetLease{LeaseMS: 10000}})
	if r := l.reportAfterFence(); r.Lease() != 2*time.Second {
		t.Fatalf("reports a grant of %s", r.Lease())
	}
}

// reportAfterFence opens an election and returns the report that b sends to the raft leader, a.
func (l *harness) reportAfterFence() cluster.Report {
	l.t.Helper()
	l.beginElection(cluster.CauseLeaseLapsed)
	l.step(PromiseSaved{Epoch: l.st.Election.Epoch})
	got := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })
	if len(got) != 1 {
		l.t.Fatalf("%d reports; rule %s: %s", len(got), l.m.decision.rule, l.m.decision.Why)
	}
	return *got[0].Report
}

// TestWatchdogIsArmedFirst: the watchdog is told the deadline of the first lease before the task starts that makes
// Postgres read-write. A watchdog that has restarted is told at once (PROTOCOL 4.5.c).
func TestWatchdogIsArmedFirst(t *testing.T) {
	l := newPrimary(t)
	at, task := -1, -1
	for i, a := range l.all {
		if d, ok := a.(Deadline); ok && d.At != 0 && at < 0 {
			at = i
		}
		if r, ok := a.(Run); ok && r.Task.Kind == TaskStartPrimary {
			task = i
		}
	}
	if at < 0 || at > task {
		t.Fatalf("deadline is action %d, start of postgres action %d", at, task)
	}
	l.step(WatchdogChanged{})
	for _, a := range l.step(WatchdogChanged{Alive: true}) {
		if d, ok := a.(Deadline); ok && d.At == l.m.watchdog.deadline && d.At != 0 {
			return
		}
	}
	t.Fatal("a new watchdog holds no deadline")
}

// TestLeaseCountsFromTheRequest: a grant that took long to arrive ends no later than any other: at t0 + L on the clock
// of the node that asked (PROTOCOL 4.1).
func TestLeaseCountsFromTheRequest(t *testing.T) {
	l := newPrimary(t)
	l.now += 450 * time.Millisecond
	l.step(Tick{})
	asked := l.sent(2, func(e cluster.Envelope) bool { return e.Renew != nil })
	if len(asked) != 1 {
		t.Fatalf("%d renewals", len(asked))
	}
	r := *asked[0].Renew
	l.now += 800 * time.Millisecond
	for _, i := range []cluster.Incarnation{2, 3} {
		g := cluster.Grant(r)
		l.receive(i, cluster.Envelope{Grant: &g})
	}
	ends := time.Duration(r.T0) + 2*time.Second - cluster.KillMargin
	if l.m.watchdog.deadline != ends {
		t.Fatalf("kills at %s, not at %s", l.m.watchdog.deadline, ends)
	}
	l.now = ends - 2*time.Millisecond
	if l.step(Tick{}); l.m.suspended() {
		t.Fatal("suspended too early")
	}
	if l.step(Tick{}); !l.m.suspended() {
		t.Fatal("not suspended")
	}
}

// TestLeaseExpiryIsNotTrouble: the status of a primary that was killed for lack of a majority reports no fault in
// Postgres.
func TestLeaseExpiryIsNotTrouble(t *testing.T) {
	const killed = "postgres ended (killed by signal 9)"
	for what, c := range map[string]struct {
		early time.Duration // how long before the lease ends
		want  string
	}{"by the watchdog": {0, ""}, "by somebody else": {time.Second, killed}} {
		l := newPrimary(t)
		l.now = l.m.watchdog.deadline - c.early
		l.step(Exited{Why: killed})
		l.finishTask(TaskKill, Result{})
		l.step(Tick{})
		if got := troubleOf(l.m.Status()); got != c.want {
			t.Errorf("%s: trouble %q", what, got)
		}
	}
	l := newPrimary(t)
	l.now = l.m.watchdog.deadline
	l.step(Tick{})
	l.step(Exited{Why: killed})
	l.finishTask(TaskKill, Result{})
	l.step(Tick{})
	if got := troubleOf(l.m.Status()); got != "" {
		t.Errorf("by the agent: trouble %q", got)
	}
}

// TestPauseSuspendsNothing: while failover is paused, a primary without a lease is still stopped, a new primary still
// waits for the quorum's flush, and an operator's election still fences (PROTOCOL 4.8).
func TestPauseSuspendsNothing(t *testing.T) {
	l := newPrimary(t)
	l.apply(cluster.Command{Pause: &cluster.Pause{Paused: true}})
	l.now += 2 * time.Second
	if l.step(Tick{}); !l.m.suspended() {
		t.Error("a paused primary keeps running without a lease")
	}

	st := healthyState()
	st.Paused = true
	p := newHarness(t, 1, st, func(o *Options) { o.LastServed = true })
	p.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	if p.latestTask(TaskStartPrimary) != nil {
		t.Error("a paused primary starts without a lease")
	}
	p.grantLeases()
	p.finishTask(TaskStartPrimary, Result{Flush: 0x3100})
	if p.latestTask(TaskAdmit) != nil {
		t.Error("a paused primary admits before the flush of others")
	}

	s := newHarness(t, 2, st, nil)
	s.beginElection(cluster.CauseOperator)
	if s.m.promise.inMemory != 3 {
		t.Error("a paused standby does not promise")
	}
	s.receive(1, cluster.Envelope{Renew: &cluster.Renew{Epoch: 2, T0: 1, LeaseMS: 2000, Config: 1}})
	if s.sent(1, func(e cluster.Envelope) bool { return e.Grant != nil }) != nil {
		t.Error("a paused standby grants a lease after its promise")
	}
}

// TestNoWatchdogNoLease: without a watchdog nobody would kill Postgres if PID 1 hung. So the node asks for no lease,
// and lets the one that it has end (PROTOCOL 4.5.c).
func TestNoWatchdogNoLease(t *testing.T) {
	asks := func(l *harness) bool {
		return l.sent(2, func(e cluster.Envelope) bool { return e.Renew != nil }) != nil
	}
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed, o.Watchdog = true, false })
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.now += time.Second
	if l.step(Tick{}); asks(l) || l.latestTask(TaskStartPrimary) != nil {
		t.Fatal("a lease without a watchdog")
	}
	if l.step(WatchdogChanged{Alive: true}); !asks(l) {
		t.Fatal("no lease with one")
	}

	s := newPrimary(t)
	until := s.m.watchdog.deadline
	s.step(WatchdogChanged{})
	s.now += time.Second
	if s.step(Tick{}); asks(s) {
		t.Error("renewed without a watchdog")
	}
	s.now = until
	if s.step(Tick{}); s.latestTask(TaskKill) == nil {
		t.Error("keeps running without a watchdog")
	}
}

// TestLeaseOfPreviousVoters: the lease that the previous voters granted counts until the newest voters are confirmed.
// After that, a primary without a lease from the newest ones is suspended at once (PROTOCOL 4.6.a).
func TestLeaseOfPreviousVoters(t *testing.T) {
	l := newPrimary(t)
	ends := l.m.watchdog.deadline
	st := l.m.st.Clone()
	st.Configs = append(st.Configs, cluster.VoterConfig{Index: 90, Voters: []cluster.Incarnation{1, 2}})
	l.step(Applied{Index: 90, State: st})
	if l.step(Tick{}); l.m.watchdog.deadline != ends || l.m.suspended() {
		t.Fatalf("kills at %s, not at %s", l.m.watchdog.deadline, ends)
	}
	st = st.Clone()
	st.Configs = st.Configs[1:]
	l.step(Applied{Index: 91, State: st})
	if !l.m.suspended() {
		t.Fatal("not suspended")
	}
}

// TestServiceEndsWithTheLease: a gateway routes no client to a primary that was frozen until its lease had ended, nor
// to one for whose successor an election is open.
func TestServiceEndsWithTheLease(t *testing.T) {
	l := newPrimary(t)
	if got := l.m.Service(); got != (view.Service{Cluster: "test", Epoch: 2, Writes: true, Port: 5432, Run: got.Run, Elected: l.m.st.Epoch().Elected}) {
		t.Errorf("a primary: %+v", got)
	}
	l.now += 2 * time.Second
	l.step(Tick{})
	if got := l.m.Service(); got.Writes {
		t.Errorf("after the lease: %+v", got)
	}
	l = newPrimary(t)
	l.beginElection(cluster.CauseOperator)
	if got := l.m.Service(); got.Writes || got.Epoch != 3 {
		t.Errorf("during an election: %+v", got)
	}
	l = newPrimary(t)
	l.m.runTask(Task{Kind: TaskStop, Limit: time.Second}) // all nodes stop, so there is no election
	if got := l.m.Service(); got.Writes || !got.Holds {
		t.Errorf("while it stops: %+v", got)
	}
}

// TestLongerLease: a primary asks for the longer lease before the short one has ended.
func TestLongerLease(t *testing.T) {
	l := newPrimary(t)
	l.apply(cluster.Command{SetLease: &cluster.SetLease{LeaseMS: cluster.LeaseMaxMS}})
	for range 30 {
		l.now += 100 * time.Millisecond
		l.step(Tick{})
		l.grantLeases()
	}
	if len(l.m.doubts.pauses) != 0 || l.m.suspended() {
		t.Error("it has lost its lease")
	}
}
