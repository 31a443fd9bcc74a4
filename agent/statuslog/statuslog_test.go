// SPDX-License-Identifier: Apache-2.0

package statuslog_test

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent/statuslog"
	"github.com/pgquorum/pgquorum/cluster"
)

func state(epoch cluster.Epoch, primary cluster.Incarnation) *cluster.State {
	s := &cluster.State{
		Phase: cluster.PhasePromoted, D: cluster.Durability{Set: []cluster.Incarnation{1, 2, 3}, K: 1, Mode: cluster.ModeQuorum},
		Epochs: []cluster.EpochRecord{{Epoch: epoch, Primary: primary, Timeline: 1}},
	}
	for i, n := range []cluster.NodeName{"pg1", "pg2", "pg3"} {
		s.Members = append(s.Members, cluster.Member{Inc: cluster.Incarnation(i + 1), Name: n})
	}
	return s
}

// TestFailover: the node that takes over reports that once, with the reason; the others log which node they follow.
func TestFailover(t *testing.T) {
	var s statuslog.Tracker
	expect := func(v statuslog.Snapshot, want ...string) {
		t.Helper()
		v.Self, v.Current = 2, true
		if got := s.Update(v); !slices.Equal(got, want) {
			t.Errorf("logged %q, want %q", got, want)
		}
	}
	expect(statuslog.Snapshot{State: state(1, 1), Follows: true}, "pg2 follows pg1")
	expect(statuslog.Snapshot{State: state(1, 1)}) // its upstream is set again
	expect(statuslog.Snapshot{State: state(1, 1), Follows: true})
	open := state(1, 1)
	open.Phase, open.Election = cluster.PhaseElecting, cluster.Election{Epoch: 2, Cause: cluster.CauseEvidence}
	expect(statuslog.Snapshot{State: open})
	expect(statuslog.Snapshot{State: state(2, 2)})
	expect(statuslog.Snapshot{State: state(2, 2), Serves: true}, "pg2 is the new primary: pg1's container died", "each commit is on pg2 and on 1 of pg1, pg3 before it returns")
	expect(statuslog.Snapshot{State: state(2, 2), Serves: true})
	next := state(2, 2)
	next.Members[2].Inc, next.D.Set = 4, []cluster.Incarnation{1, 2}
	expect(statuslog.Snapshot{State: next, Serves: true}, "pg3 joins the cluster", "each commit is on pg2 and pg1 before it returns")
}

// TestReplayedLogIsSilent: entries replayed from raft's log after a start are not logged.
func TestReplayedLogIsSilent(t *testing.T) {
	var s statuslog.Tracker
	if got := s.Update(statuslog.Snapshot{Self: 1, State: state(4, 1), Serves: true}); got != nil {
		t.Errorf("logged %q", got)
	}
}

// TestWaiting: a lasting wait is logged once; a short one is not.
func TestWaiting(t *testing.T) {
	var s statuslog.Tracker
	var logged []string
	for now := time.Duration(0); now < 10*time.Second; now += 100 * time.Millisecond {
		why := "fencing"
		if now > time.Second {
			why = "waiting for the election"
		}
		logged = append(logged, s.Update(statuslog.Snapshot{Now: now, Self: 1, State: state(2, 2), Current: true, Waits: why})...)
	}
	if !slices.Equal(logged, []string{"waiting for the election"}) {
		t.Errorf("logged %q", logged)
	}
}

func TestPeers(t *testing.T) {
	var s statuslog.Tracker
	got := slices.Concat(s.PeerUp("pg3"), s.PeerDown("pg3", "'s container died"), s.PeerDown("pg3", " is unreachable"), s.PeerUp("pg3"), s.PeerUp("pg3"), s.PeerDown("pg2", " is unreachable"))
	if want := []string{"pg3's container died", "pg3 is reachable again", "pg2 is unreachable"}; !slices.Equal(got, want) {
		t.Errorf("logged %q", got)
	}
}
