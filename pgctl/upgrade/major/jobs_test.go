// SPDX-License-Identifier: Apache-2.0

package major

import (
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

func TestJobsFitTheServer(t *testing.T) {
	for _, c := range []struct{ cpus, connections, locks, want int }{
		{1, 100, 64, 1}, {2, 100, 64, 2}, {64, 100, 64, maxJobs}, {8, 5, 64, 2}, {8, 1, 64, 1}, {8, 200, 256, 1}, {8, 1000, 10000, 1},
	} {
		if got := jobsFor(map[string]int{"max_connections": c.connections, conf.MaxLocks: c.locks}, c.cpus); got != c.want {
			t.Errorf("%+v: %d jobs", c, got)
		}
	}
}
