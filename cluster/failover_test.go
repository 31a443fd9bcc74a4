// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"testing"
	"time"
)

// TestStandbysStarve varies a primary that is not heard, and whose standbys stream without progress (PROTOCOL 5.1.e).
func TestStandbysStarve(t *testing.T) {
	heard := func(v *LeaderView) { v.Peers[0].StatusAge = 0 }
	for what, c := range map[string]struct {
		change func(*LeaderView)
		want   bool
	}{
		"not heard":              {func(*LeaderView) {}, true},
		"without a lease":        {heard, true},
		"async, without a lease": {func(v *LeaderView) { heard(v); v.State.D.Mode = ModeAsync }, true},
		"one of two is fed":      {func(v *LeaderView) { v.State.D.K, v.Peers[2].StarvedFor = 2, 0 }, true},
		"with a lease":           {func(v *LeaderView) { heard(v); v.Peers[0].Status.LeaseLeftMS = 1 }, false},
		"one is fed":             {func(v *LeaderView) { v.Peers[2].StarvedFor-- }, false},
		"one is not known":       {func(v *LeaderView) { v.Peers = v.Peers[:2] }, false},
		"async":                  {func(v *LeaderView) { v.State.D.Mode = ModeAsync }, false},
		"k is 0":                 {func(v *LeaderView) { v.State.D.K = 0 }, false},
		"not promoted yet":       {func(v *LeaderView) { v.State.Phase = PhasePromoting }, false},
	} {
		v := &LeaderView{Self: 2, State: &State{
			Phase: PhasePromoted, Epochs: []EpochRecord{{Epoch: 2, Primary: 1, Timeline: 1, Promoted: true}},
			D: Durability{Set: []Incarnation{1, 2, 3}, K: 1, Mode: ModeQuorum},
		}}
		for _, i := range v.State.D.Set {
			v.Peers = append(v.Peers, PeerView{Inc: i, Linked: true, Status: &Status{Epoch: 2, Streaming: true}, StarvedFor: StuckDeadline})
		}
		v.Peers[0].StatusAge = time.Minute
		if c.change(v); v.standbysStarve() != c.want {
			t.Errorf("%s: got %v", what, !c.want)
		}
	}
}

func TestNextBackoff(t *testing.T) {
	for n, want := range []int{0, 1, 2, 4, 8, 16, 30, 30} {
		if got := int(NextBackoff(n).Seconds()); got != want {
			t.Errorf("attempt %d waits %d s", n, got)
		}
	}
	if NextBackoff(1000) != BackoffMax {
		t.Error("back-off overflows")
	}
}
