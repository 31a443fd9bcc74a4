// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"testing"
	"time"
)

// TestPrimaryPartitioned checks when the leader considers a primary partitioned: it does not hear the primary, and the
// others report that they do not stream from it. A node of which it knows nothing counts as reached (PROTOCOL 5.1.e).
func TestPrimaryPartitioned(t *testing.T) {
	view := func(change func(*LeaderView)) bool {
		v := &LeaderView{
			State: &State{
				Phase: PhasePromoted, Epochs: []EpochRecord{{Epoch: 2, Primary: 1, Timeline: 1, Promoted: true}},
				D: Durability{Set: []Incarnation{1, 2, 3}, K: 1, Mode: ModeQuorum},
			},
			Self: 2,
		}
		for _, i := range []Incarnation{1, 2, 3} {
			v.Peers = append(v.Peers, PeerView{Inc: i, Linked: true, Status: &Status{Epoch: 2}})
		}
		v.Peers[0].Linked, v.Peers[0].StatusAge = false, time.Minute
		if change != nil {
			change(v)
		}
		return v.PrimaryPartitioned()
	}
	if !view(nil) {
		t.Error("silent, and no standby streams from it, but not considered partitioned")
	}
	for what, change := range map[string]func(*LeaderView){
		"heard":              func(v *LeaderView) { v.Peers[0].StatusAge = 0 },
		"one streams":        func(v *LeaderView) { v.Peers[2].Status.Streaming = true },
		"one is not heard":   func(v *LeaderView) { v.Peers[2].StatusAge = time.Minute },
		"one sent no status": func(v *LeaderView) { v.Peers[2].Status = nil },
		"one is not known":   func(v *LeaderView) { v.Peers = v.Peers[:2] },
		"async":              func(v *LeaderView) { v.State.D.Mode = ModeAsync },
		"k is 0":             func(v *LeaderView) { v.State.D.K = 0 },
		"not promoted yet":   func(v *LeaderView) { v.State.Phase = PhasePromoting },
	} {
		if view(change) {
			t.Errorf("%s: considered partitioned", what)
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
