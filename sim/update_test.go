// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
)

// TestUpdates: nodes are restarted one by one with the next version, and some with the old one again, among the other
// faults of a seed. Nodes that have applied the same entry have the same state (I15), no registered node becomes too
// old, and in the end the new rules are in force. MutantLevel shows that this test can fail.
func TestUpdates(t *testing.T) {
	counted, refused := 0, 0
	for seed := uint64(1); seed <= 16; seed++ {
		opt := seedOptions(seed)
		opt.With = []string{"update"}
		w, o := runSeed(t, opt)
		if o.Err != nil {
			explain(t, opt)
			continue
		}
		if w.check.newest.Recovery > 0 {
			counted++
		}
		refused += strings.Count(w.Summary(), "ends: its program knows level")
	}
	if counted == 0 || refused == 0 {
		t.Errorf("new commands counted in %d runs, and %d starts of the older version came too late", counted, refused)
	}
	t.Logf("new commands counted in %d runs, and %d starts of the older version came too late", counted, refused)
}
