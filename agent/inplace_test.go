// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// newNodeInPlace has found data of a system, with this end of WAL. The cluster is in epoch 2.
func newNodeInPlace(t *testing.T, system cluster.SystemID, timeline cluster.Timeline, promise cluster.Epoch) *harness {
	st := healthyState()
	st.Members, st.Configs[0].Voters = st.Members[:1], []cluster.Incarnation{1}
	st.D.Set, st.D.K = st.Configs[0].Voters, 0
	l := newHarness(t, 1, st, func(o *Options) { o.InPlace, o.Watchdog, o.LastServed, o.Promise = true, false, true, promise })
	l.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: system, DiskTL: timeline, HighestTL: timeline, Known: true, Position: cluster.Position{Timeline: timeline, LSN: 0x3000},
	})
	return l
}

// TestInPlaceHasNoTimeouts: neither a stalled node nor a Postgres that hangs ends the epoch (PROTOCOL 27.4).
func TestInPlaceHasNoTimeouts(t *testing.T) {
	l := newNodeInPlace(t, 7, 2, 2)
	l.finishTask(TaskStartPrimary, Result{Flush: 0x3100})
	l.finishTask(TaskAdmit, Result{})
	l.observeSenders()
	l.all = nil
	for range 5 {
		l.now += time.Hour
		l.step(Unanswered{For: time.Hour})
		l.step(Tick{})
	}
	for _, a := range l.all {
		switch a := a.(type) {
		case Deadline, Exit:
			t.Errorf("%#v", a)
		case Propose:
			if a.Command.BeginElection != nil {
				t.Errorf("an election: %+v", *a.Command.BeginElection)
			}
		}
	}
	if l.latestTask(TaskKill) != nil || !l.m.serves() {
		t.Fatalf("it does not serve: %s", l.m.decision.Why)
	}
}

// TestInPlaceAfterInterruptedStepDown: the node has ended between its promise and the election, which no timeout would
// open (PROTOCOL 27.4).
func TestInPlaceAfterInterruptedStepDown(t *testing.T) {
	l := newNodeInPlace(t, 7, 2, 3)
	if l.latestTask(TaskStartPrimary) == nil {
		t.Fatalf("it does not start Postgres: %s", l.m.decision.Why)
	}
	l.finishTask(TaskStartPrimary, Result{Flush: 0x3100})
	l.finishTask(TaskAdmit, Result{})
	l.observeSenders()
	if !l.m.serves() {
		t.Fatalf("it does not serve: %s", l.m.decision.Why)
	}
}

// TestInPlaceGivesUpItsState: data of another system, or from before the promotion, is right (PROTOCOL 27.5).
func TestInPlaceGivesUpItsState(t *testing.T) {
	for _, l := range []*harness{newNodeInPlace(t, 8, 2, 2), newNodeInPlace(t, 7, 1, 2)} {
		if !slices.Contains(l.all, Action(Exit{Code: ExitOutdatedState})) || l.latestTask(TaskStartPrimary) != nil {
			t.Errorf("no exit: %s", l.m.decision.Why)
		}
	}
}
