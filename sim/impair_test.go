// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/impair"
)

// TestImpairmentsSlowCommits proves each fault by what clients get done, before the cluster can react and after its end.
func TestImpairmentsSlowCommits(t *testing.T) {
	faults := map[string]func(*node){"disk": func(n *node) { n.vol.disk.iops = 5 }}
	for _, link := range []impair.Link{{Delay: 150 * time.Millisecond}, {Loss: 35}, {Kbit: 500}, {MTU: 1400}} {
		for _, dir := range impair.Both.Each() {
			faults[fmt.Sprintf("%s %+v", dir, link)] = func(n *node) { n.w.net.impair(n, dir, link) }
		}
	}
	for name, fault := range faults {
		w := busyWorld(t, 1, 0)
		commits := func() int {
			before := len(w.check.acks)
			w.mustRun(t, 5*time.Second)
			return len(w.check.acks) - before
		}
		before := commits()
		for _, n := range w.nodes {
			fault(n)
		}
		during := commits()
		(&nemesis{w: w}).heal()
		w.mustRun(t, maxDelay)
		healthy(t, w, recoveryTimeout)
		if after := commits(); during > before/2 || after < before*3/4 {
			t.Errorf("%s: %d commits before, %d during and %d after it", name, before, during, after)
		}
	}
}
