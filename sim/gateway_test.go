// SPDX-License-Identifier: Apache-2.0

package sim

import "testing"

// TestGateway: whatever happens to the nodes, the network and the gateway itself, no client of a gateway speaks to a
// standby, no session outlives its epoch, and no spare is used before admission (PROTOCOL 16.4, 16.5, 16.28, 16.33).
// Other seeds are played by TestSeeds.
func TestGateway(t *testing.T) {
	adopted, standing := 0, 0
	for seed := uint64(1); seed <= 110; seed++ {
		opt := Options{Seed: seed, Data: 3, Clients: 1, Guests: 4, Tenants: 4, With: []string{"freeze", "kill and restart at once", "switchover", "cut both ways"}}
		if seed > 60 { // a switchover is the quickest way from primary to standby, so a stale gateway shows most often
			opt.With = []string{"switchover"}
		}
		if opt.Spares = seed%2 == 0; seed%10 == 0 {
			opt.Data = 5
		}
		w, o := runSeed(t, opt)
		if o.Err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, o.Err, w.Tail())
		}
		adopted += w.gateway.adopted
		standing += w.gateway.adoptedStanding
	}
	if t.Logf("%d spares were used, %d of them standing", adopted, standing); standing == 0 || standing == adopted {
		t.Error("one kind of spare was never used")
	}
}
