// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// newPrimary is the primary a, which serves while b and c stream.
func newPrimary(t *testing.T) *harness {
	t.Helper()
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	l.finishTask(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grantLeases()
	l.finishTask(TaskPrimary, Result{Flush: 0x3100})
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Flushed: &cluster.Flushed{Epoch: 2, Timeline: 2, LSN: 0x3100}})
		l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true}})
	}
	if l.m.Service().Writes {
		t.Fatal("gateways lead clients to a primary that lets nobody in yet")
	}
	l.finishTask(TaskAdmit, Result{})
	if !l.m.node.serving {
		t.Fatalf("not serving: rule %s %s", l.m.rule, l.m.decision.Why)
	}
	return l
}

// grantLeases answers each request for a lease so far.
func (l *harness) grantLeases() {
	for _, a := range l.all {
		if s, ok := a.(Send); ok && s.Env.Renew != nil {
			g := cluster.Grant(*s.Env.Renew)
			l.receive(s.To, cluster.Envelope{Grant: &g})
		}
	}
}

// observeSenders makes Postgres say that it streams to these nodes.
func (l *harness) observeSenders(to ...cluster.Incarnation) {
	f := Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 2, LSN: 0x3100}}
	for _, i := range to {
		f.Senders = append(f.Senders, cluster.Sender{App: cluster.SyncName(l.st.NameOf(i), i, 2), Flush: 0x3100, State: "streaming"})
	}
	l.step(Observed{PG: f})
}

// passClientHold takes the moment before a hand-over in which gateways are told, and Postgres still serves those that it has (PROTOCOL 10.1.c).
func (l *harness) passClientHold() {
	l.t.Helper()
	if l.m.Service().Writes || !l.m.node.serving || l.latestTask(TaskHandover) != nil {
		l.t.Fatalf("gateways are not told before the stop: %+v", l.m.Service())
	}
	l.now += minClientHold
	l.step(Tick{})
}

// TestSwitchoverWhileSettling: a change of durability waits for a standby, and a switchover is ordered. The standby may still
// attach, and the switchover, which cannot begin, is given up.
func TestSwitchoverWhileSettling(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: l.st.D.Without(3), Rule: "M210"}})
	if l.latestTask(TaskSettle) == nil {
		t.Fatal("the change is not carried out")
	}
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover"}})
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	if l.latestTask(TaskCheckAttach) == nil {
		t.Fatal("the standby that the change waits for may not attach")
	}
	for range 40 {
		l.now += 200 * time.Millisecond
		l.step(Tick{})
		l.grantLeases()
	}
	for _, a := range l.all {
		if x, ok := a.(Answer); ok && !x.Response.OK {
			return
		}
	}
	t.Fatal("the switchover neither begins nor ends")
}

// TestHouseIsKeptWhileSettling: a change of durability may wait for a member that has lost its data. That member can be cloned
// only after the primary's first checkpoint, so the primary has to make it.
func TestHouseIsKeptWhileSettling(t *testing.T) {
	l := newPrimary(t)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: l.st.D.Without(3), Rule: "M210"}})
	if !l.m.taskIs(TaskSettle) {
		t.Fatal("the change is not carried out")
	}
	if l.latestTask(TaskKeepHouse) != nil {
		l.finishTask(TaskKeepHouse, Result{})
	}
	l.m.node.hasCheckpoint, l.all = false, nil
	l.now += maintenanceInterval
	if l.step(Tick{}); l.latestTask(TaskFirstChkpt) == nil || l.latestTask(TaskKeepHouse) == nil {
		t.Fatal("neither checkpoint nor housekeeping before the change is settled")
	}
}

// TestTakenBackWhileItWasSettled: a change may be taken back before its barrier has arrived. Then the primary carries out that
// step as well (PROTOCOL 3.3.d).
func TestTakenBackWhileItWasSettled(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: l.st.D.Without(3), Rule: "M210"}})
	l.finishTask(TaskSettle, Result{Barrier: 0x3200})
	first := l.latestTask(TaskSettle).ID
	l.apply(cluster.Command{RevertD: &cluster.RevertD{Epoch: 2, Rule: "M120"}})
	l.step(Tick{})
	if l.latestTask(TaskSettle).ID == first {
		t.Fatalf("the taking back is not carried out: rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	l.finishTask(TaskSettle, Result{Barrier: 0x3300})
	l.now += time.Second
	l.grantLeases()
	l.step(Tick{})
	for _, a := range l.all {
		if p, ok := a.(Propose); ok && p.Command.SettleD != nil && p.Command.SettleD.X.Equal(l.st.D) {
			return
		}
	}
	t.Fatal("it is not settled")
}

// TestLeaseLostInHandover: if Postgres is killed during a hand-over, the primary has to give up. Otherwise it would neither
// serve nor let others take over, because its lease is granted again.
func TestLeaseLostInHandover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: "b"}})
	l.finishTask(TaskCheckpoint, Result{})
	l.observeSenders(2, 3)
	l.passClientHold()
	if l.latestTask(TaskHandover) == nil {
		t.Fatal("no hand-over began")
	}
	l.now += 5 * time.Second
	l.step(Tick{})
	l.finishTask(TaskKill, Result{})
	l.grantLeases()
	l.step(PromiseSaved{Epoch: 3})
	l.step(Tick{})
	if d := l.m.leader.down; d == nil || !d.Killed { // it is the leader itself, so it sends no message
		t.Fatalf("it does not give up: rule %s %s, phase %d", l.m.rule, l.m.decision.Why, l.m.switchover.phase)
	}
}

// TestOutageOfAHungHandover shows a known defect: the history counts an outage from the election, although clients have waited since the
// hand-over began. Turn this round when it is mended.
func TestOutageOfAHungHandover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.finishTask(TaskCheckpoint, Result{})
	l.observeSenders(2, 3)
	l.passClientHold()
	if l.latestTask(TaskHandover) == nil || l.m.Service().Writes {
		t.Fatal("no hand-over began")
	}
	l.now += 5 * time.Second
	l.step(Tick{})
	l.finishTask(TaskKill, Result{})
	l.grantLeases()
	l.step(PromiseSaved{Epoch: 3})
	l.step(Tick{})
	c := l.proposed(isBeginElection)
	if c == nil {
		t.Fatalf("no election begins: rule %s: %s", l.m.leadRule, l.m.leadWhy)
	}
	c.At = l.now.Milliseconds()
	if l.apply(*c); c.At-l.st.Election.Down > 100 { // its lease has ended just before
		t.Errorf("the outage counts from %d ms before the election", c.At-l.st.Election.Down)
	}
}

// TestNobodyAttachesDuringAHandover: only the target gets the shutdown record. The other standbys are disconnected before the
// stop, and may not attach again (PROTOCOL 10.1.d).
func TestNobodyAttachesDuringAHandover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: "b"}})
	prepare := l.latestTask(TaskCheckpoint)
	l.all = nil
	l.step(Done{ID: prepare.ID})
	l.passClientHold()
	var sent []cluster.Incarnation
	for _, a := range l.all {
		switch x := a.(type) {
		case Send:
			if x.Env.Detach != nil {
				sent = append(sent, x.To)
			}
		case Run:
			if x.Task.Kind == TaskHandover && (len(sent) != 1 || sent[0] != 3 || !slices.Equal(x.Task.Slots, []string{cluster.SlotName(2)})) {
				t.Fatalf("the stop begins, sent away: %v, kept: %s", sent, x.Task.Slots)
			}
		}
	}
	if l.latestTask(TaskHandover) == nil {
		t.Fatal("no hand-over began")
	}
	l.receive(3, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	no := l.sent(3, func(e cluster.Envelope) bool { return e.Diverged != nil && e.Diverged.Retry })
	if l.latestTask(TaskCheckAttach) != nil || len(no) != 1 {
		t.Fatalf("let in again during the stop: %+v", no)
	}
}

// TestLeaseEndsAStop: a primary that is stopping keeps its deadline when the others begin an election. Otherwise two Postgres
// could write if the stop takes long (PROTOCOL 4.5, I2).
func TestLeaseEndsAStop(t *testing.T) {
	l := newPrimary(t)
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Leaving: &cluster.Leaving{}})
	}
	l.step(StopAsked{})
	l.step(Tick{})
	if l.latestTask(TaskStop) == nil {
		t.Fatalf("no stop in place: rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	l.beginElection(cluster.CauseTimeout)
	if l.m.deadline == 0 {
		t.Error("the election takes the deadline away")
	}
	l.now += 3 * time.Second
	l.step(Tick{})
	if l.latestTask(TaskKill) == nil {
		t.Fatal("not killed at the end of its lease")
	}
}

// TestStackThatStops: a standby that stops stays up for a primary that stops too, which needs its grants. A primary that has
// handed over does not wait if no node is left that could be elected (PROTOCOL 10.3).
func TestStackThatStops(t *testing.T) {
	l := newStandby(t)
	l.receive(1, cluster.Envelope{Leaving: &cluster.Leaving{Primary: true}})
	l.step(StopAsked{})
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
	p.step(StopAsked{})
	p.finishTask(TaskCheckpoint, Result{})
	p.observeSenders(2, 3)
	p.passClientHold()
	p.finishTask(TaskHandover, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3100}})
	exits := func() bool { return slices.ContainsFunc(p.all, func(a Action) bool { _, ok := a.(Exit); return ok }) }
	if p.step(Tick{}); exits() {
		t.Error("leaves before another is elected")
	}
	for _, i := range []cluster.Incarnation{2, 3} {
		p.receive(i, cluster.Envelope{Leaving: &cluster.Leaving{}})
	}
	if p.step(Tick{}); !exits() {
		t.Error("waits for a successor that nobody can be")
	}
}

// TestGoodbyeAfterPostgres: PID 1 says goodbye and ends only after Postgres has ended, in whichever way that happens (PROTOCOL
// 6.1).
func TestGoodbyeAfterPostgres(t *testing.T) {
	l := newStandby(t)
	leaves := func() bool {
		for _, a := range l.all {
			if _, ok := a.(Exit); ok {
				return true
			}
		}
		return false
	}
	l.step(StopAsked{})
	l.now += standbyWait
	l.step(Tick{})
	stop := l.latestTask(TaskStop)
	if stop == nil || leaves() {
		t.Fatalf("stop %+v, leaves: %v", stop, leaves())
	}
	l.step(Done{ID: stop.ID, Err: errors.New("postgres does not end")})
	l.step(Tick{})
	if l.latestTask(TaskKill) == nil || leaves() {
		t.Fatalf("kill %+v, leaves: %v", l.latestTask(TaskKill), leaves())
	}
	l.step(Killed{ID: l.latestTask(TaskKill).ID})
	if leaves() {
		t.Fatal("leaves while processes may still be there")
	}
	if l.finishTask(TaskKill, Result{}); !leaves() {
		t.Fatal("stays")
	}
}

// TestElectionEndsAHandover: an election that begins before the hand-over has stopped anything ends the hand-over, and the
// operator is told.
func TestElectionEndsAHandover(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: "b"}})
	l.beginElection(cluster.CauseLeaseLapsed)
	if a := l.answers(); len(a) != 1 || a[0].ID != 1 || a[0].OK {
		t.Fatalf("answers %+v, phase %d", a, l.m.switchover.phase)
	}
}

// TestHoldWithoutTarget: new clients wait while the target is close behind, and not while a primary that serves waits for it.
func TestHoldWithoutTarget(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.finishTask(TaskCheckpoint, Result{})
	l.step(Tick{})
	if l.m.switchover.phase != switchoverHold {
		t.Fatalf("phase %d", l.m.switchover.phase)
	}
	l.observeSenders(3)
	if !l.m.Service().Writes {
		t.Error("new clients wait")
	}
	l.observeSenders(2, 3)
	l.passClientHold()
	if l.latestTask(TaskHandover) == nil {
		t.Error("no hand-over once the target is back")
	}
}

// TestHoldForTransactions: a planned change waits until the gateways' sessions have ended their transactions, but not for long.
func TestHoldForTransactions(t *testing.T) {
	for _, stays := range []bool{false, true} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
		l.finishTask(TaskCheckpoint, Result{})
		l.step(Tick{})
		if s := l.m.Service(); s.Writes || !s.Holds {
			t.Fatalf("gateways are told %+v", s)
		}
		l.step(Open{Transactions: 2})
		l.now += minClientHold
		if l.step(Tick{}); l.latestTask(TaskHandover) != nil {
			t.Fatal("the transactions are cut off")
		}
		if stays {
			l.now += maxClientHold
			l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true}})
		} else {
			l.step(Open{})
		}
		if l.latestTask(TaskHandover) == nil {
			t.Errorf("no hand-over, although the transactions stay open: %v", stays)
		}
	}
}

// TestLongShutdown: a large Postgres needs long for its last checkpoint. It gets the time that PGQUORUM_STOP_TIMEOUT leaves, unless others wait to take over.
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

// TestLostLeaseIsNamed: the election after a lost lease says so, and not just that Postgres is down.
func TestLostLeaseIsNamed(t *testing.T) {
	l := newPrimary(t)
	l.now += 3 * time.Second
	l.step(Tick{})
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Known: true}})
	}
	l.finishTask(TaskKill, Result{})
	l.grantLeases()
	if d := l.m.node.down; d == nil || !strings.Contains(d.Why, "lost its lease") {
		t.Errorf("it gives up with %+v, by rule %s", d, l.m.rule)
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
	if l.latestTask(TaskKill) != nil {
		t.Error("it has lost its lease")
	}
}
