// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const farRoundTrip = 100 * time.Millisecond

// answerPings has a peer's answers arrive after these times.
func (l *harness) answerPings(from cluster.Incarnation, after ...time.Duration) {
	for _, d := range after {
		l.receive(from, cluster.Envelope{Pong: int64(l.now + time.Millisecond - d)})
	}
}

func (l *harness) moveFarAway(peer cluster.Incarnation) {
	l.answerPings(peer, farRoundTrip, farRoundTrip, farRoundTrip)
}

// TestLateAnswersAreNoDistance: only a peer whose every answer is late is distant (PROTOCOL 5.14).
func TestLateAnswersAreNoDistance(t *testing.T) {
	l := newStandby(t)
	if l.answerPings(1, time.Millisecond, farRoundTrip, 2*farRoundTrip); l.m.peers.get(1).distant() {
		t.Error("two late answers make a peer distant")
	}
	if l.answerPings(1, 3*farRoundTrip); l.m.peers.get(1).roundTrip() != farRoundTrip {
		t.Errorf("the round trip is %s", l.m.peers.get(1).roundTrip())
	}
}

// TestDistantLoginIsNotInterrupted: a WAL receiver gets the time for its round trips (PROTOCOL 5.5.c).
func TestDistantLoginIsNotInterrupted(t *testing.T) {
	l := newStandby(t)
	l.moveFarAway(1)
	l.step(Observed{PG: Facts{Running: true, WantsWAL: true}})
	began := l.now
	for l.m.node.upstream.state == upSet && l.now < began+time.Minute {
		l.receive(1, cluster.Envelope{})
	}
	if waited := l.now - began; waited < 14*farRoundTrip || waited > 20*farRoundTrip {
		t.Errorf("it reattaches after %s", waited)
	}
}

// TestWhoAwaitsThePromotion: only a standby that gains by it attaches late, and then gets the history (PROTOCOL 5.5.j).
func TestWhoAwaitsThePromotion(t *testing.T) {
	for name, c := range map[string]struct {
		near, waits bool
		behind      cluster.LSN
		backlog     uint64
	}{
		"distant": {waits: true}, "near": {near: true}, "behind": {behind: 8}, "long replay": {backlog: cluster.SegmentBytes},
	} {
		st := healthyState()
		st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
		claim := st.Epochs[1].Elected
		l := newHarness(t, 1, st, nil)
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: claim})
		l.grantLeases()
		l.finishTask(TaskStartStandby, Result{})
		l.step(Observed{PG: Facts{Running: true, Position: claim, Backlog: c.backlog}})
		if !c.near {
			l.moveFarAway(2)
		}
		claim.LSN -= c.behind
		l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: claim}})
		l.finishTask(TaskCloseGate, Result{})
		if early := l.latestTask(TaskCheckAttach); (early == nil) != c.waits || early != nil && early.HistoriesTo != 0 {
			t.Errorf("%s: before the promotion: %+v", name, early)
		}
		l.finishTask(TaskPromote, Result{Switch: claim.LSN, Flush: claim.LSN + 0x100})
		if late := l.latestTask(TaskCheckAttach); c.waits && (late == nil || late.HistoriesTo != 2) {
			t.Errorf("%s: after the promotion: %+v", name, late)
		}
	}
}

// TestWhoStreamsThroughShutdown: a switchover detaches the third node unless that is distant and has caught up (PROTOCOL 10.1.d).
func TestWhoStreamsThroughShutdown(t *testing.T) {
	const end = cluster.LSN(0x100000)
	for name, c := range map[string]struct {
		near, stays bool
		behind      cluster.LSN
	}{"distant": {stays: true}, "near": {near: true}, "far behind": {behind: 2 * socketWAL}} {
		l := newPrimary(t)
		if !c.near {
			l.moveFarAway(3)
		}
		facts := Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 2, LSN: end}, Senders: []cluster.Sender{
			{App: cluster.SyncName("b", 2, 2), Flush: end, Replay: end, State: "streaming"},
			{App: cluster.SyncName("c", 3, 2), Flush: end - c.behind, State: "streaming"},
		}}
		l.step(Observed{PG: facts})
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
		l.finishTask(TaskCheckpoint, Result{})
		l.now += 2 * minClientHold
		l.step(Observed{PG: facts})
		stop := l.latestTask(TaskSwitchover)
		if stop == nil {
			t.Fatalf("%s: Postgres is not stopped: %+v", name, l.answers())
		}
		detached := len(l.sent(3, func(e cluster.Envelope) bool { return e.Detach != nil })) > 0
		if detached == c.stays || slices.Contains(stop.Unawaited, cluster.SlotName(3)) != c.stays || len(stop.Slots) != 1 {
			t.Errorf("%s: detached: %t; awaited: %v; not awaited: %v", name, detached, stop.Slots, stop.Unawaited)
		}
	}
}
