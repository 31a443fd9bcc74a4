// SPDX-License-Identifier: Apache-2.0

package sim

import "testing"

// TestGateway: whatever happens to the nodes, the network and the gateway itself, no client of a gateway speaks to a
// standby, and no session outlives its epoch (PROTOCOL 16.4, 16.5). Other seeds are played by TestSeeds.
func TestGateway(t *testing.T) {
	for seed := uint64(1); seed <= 110; seed++ {
		opt := Options{Seed: seed, Data: 3, Clients: 1, Guests: 4, Tenants: 4, With: []string{"freeze", "kill and restart at once", "switchover", "cut both ways"}}
		if seed > 60 { // a switchover is the quickest way from primary to standby, so a stale gateway shows most often
			opt.With = []string{"switchover"}
		}
		if w, o := runSeed(t, opt); o.Err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, o.Err, w.Tail())
		}
	}
}
