// SPDX-License-Identifier: Apache-2.0

package walmark

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestCheck(t *testing.T) {
	at := func(timeline cluster.Timeline, lsn cluster.LSN) cluster.Position {
		return cluster.Position{Timeline: timeline, LSN: lsn}
	}
	mark := Mark{System: 7, Position: at(3, 5000)}
	for _, c := range []struct {
		name string
		mark Mark
		wal  Extent
		want Break
	}{
		{"unchanged", mark, Extent{7, at(3, 5000), 0}, None},
		{"longer", mark, Extent{7, at(3, 9000), 0}, None},
		{"promoted since", mark, Extent{7, at(5, 9000), 0}, None},
		{"still with the segment of initdb", mark, Extent{7, at(3, 9000), 160}, None},
		{"shorter", mark, Extent{7, at(3, 4992), 0}, Shorter},
		{"longer, on an older timeline", mark, Extent{7, at(1, 9000), 0}, Shorter},
		{"reset to a later segment", mark, Extent{7, at(3, 8160), 8160}, Reset},
		{"reset to an earlier segment", mark, Extent{7, at(3, 4160), 4160}, Reset},
		{"reset, and run in single-user mode", mark, Extent{7, at(3, 9000), 8160}, Reset},
		{"upgraded or restored", mark, Extent{8, at(5, 900), 160}, None},
		{"no mark", Mark{}, Extent{7, at(1, 900), 160}, None},
		{"no mark, and reset", Mark{}, Extent{7, at(3, 8160), 8160}, Reset},
	} {
		if got := c.mark.Check(c.wal); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
