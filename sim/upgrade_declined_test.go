// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestDeclinedUpgrade: the old primary goes on, and so do the logical slots that only it has (PROTOCOL 20.12).
func TestDeclinedUpgrade(t *testing.T) {
	for seed := range uint64(5) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.unreadSlot = true
		w.startAll()
		healthy(t, w, time.Minute)
		primary, epoch := w.serving(), w.check.newest.Epoch().Epoch
		(&nemesis{w: w, rng: w.rng}).request(primary, cluster.Request{Op: cluster.OpUpgrade})
		ok, err := w.Until(2*time.Minute, func() bool { return w.check.newest.Epoch().Epoch > epoch && w.Healthy() == "" })
		if err != nil || !ok || w.serving() != primary {
			t.Fatalf("%s should serve again: %v\n%s", primary.name, err, w.Tail())
		}
	}
}
