// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

const mb = 1 << 20

// forked left timeline 1 in segment 4, and timelines 3 and 5 in segment 7.
var forked = newLineage(9, cluster.History{{Timeline: 1, Switch: 4*mb + 100}, {Timeline: 3, Switch: 7*mb + 100}, {Timeline: 5, Switch: 7*mb + 900}}, mb)

func TestSegmentsOfARestore(t *testing.T) {
	for n, want := range map[uint64]cluster.Timeline{3: 1, 4: 3, 6: 3, 7: 9, 8: 9} {
		if got := forked.timelineOf(n); got != want {
			t.Errorf("segment %d is read from timeline %d, not %d", n, got, want)
		}
	}
	for name, want := range map[string]bool{
		"000000010000000000000003": false, "000000010000000000000004": true, "000000050000000000000007": true, "000000070000000000000007": true,
		"000000090000000000000007": false, "000000010000000000000004.partial": false, "00000003.history": false,
	} {
		if forked.superseded(name) != want {
			t.Errorf("%s: superseded is not %t", name, want)
		}
	}
	even := newLineage(3, cluster.History{{Timeline: 1, Switch: 4 * mb}}, mb)
	if even.timelineOf(3) != 1 || even.timelineOf(4) != 3 || even.beginsIn(4) || !forked.beginsIn(7) || forked.beginsIn(8) {
		t.Error("wrong result for a fork at or inside a segment boundary")
	}
}

// The archive may be shared with the data from before an upgrade, whose restore a stub would break.
func TestNoHistoryFilesBeforeUpgrade(t *testing.T) {
	l := newLineage(7, cluster.History{{Timeline: 1, Switch: wal.StubSwitch}, {Timeline: 5, Switch: mb}}, mb)
	if got := l.historyFiles(0); !slices.Equal(got, []string{"00000006.history", "00000007.history"}) {
		t.Error(got)
	}
	if got := newLineage(5, cluster.History{{Timeline: 1, Switch: wal.StubSwitch}}, mb).historyFiles(0); got != nil {
		t.Error(got)
	}
}

func TestFurthestProgress(t *testing.T) {
	report := func(t cluster.Timeline, until cluster.LSN, h cluster.Timeline) cluster.Archived {
		return cluster.Archived{Timeline: t, Until: until * mb, Histories: h}
	}
	for name, c := range map[string]struct{ got, want cluster.Archived }{
		"nothing":           {forked.furthestProgress(cluster.Archived{}), cluster.Archived{}},
		"a void timeline":   {forked.furthestProgress(report(7, 8, 7)), cluster.Archived{}},
		"beyond its fork":   {forked.furthestProgress(report(3, 20, 3)), report(9, 7, 3)},
		"the best of each":  {forked.furthestProgress(report(1, 2, 1), report(3, 6, 1), report(3, 5, 3)), report(9, 6, 3)},
		"this very primary": {forked.furthestProgress(report(9, 20, 9)), report(9, 20, 9)},
	} {
		if c.got != c.want {
			t.Errorf("%s: %+v", name, c.got)
		}
	}
}
