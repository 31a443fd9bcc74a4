// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func forkAt(t cluster.Timeline, lsn cluster.LSN) cluster.HistoryEntry {
	return cluster.HistoryEntry{Timeline: t, Switch: lsn}
}

// TestMayDemote: writes end only if the other site can take over, and commits go only by consent (PROTOCOL 23.12).
func TestMayDemote(t *testing.T) {
	const fine = "=true."
	for name, c := range map[string]struct {
		other           answer
		careful, forced string
	}{
		"a standby that lags":     {standby(at(1, 400)), fine, fine},
		"a standby that diverged": {standby(at(1, 600)), "does not follow", "does not follow"},
		"nobody":                  {down, "does not answer", "does not answer"},
		"another database":        {stranger, "another database", "another database"},
		"this cluster":            {primary(at(2, 900), forkAt(1, 500)), "only the other site", "only the other site"},
		"a promoted site":         {primary(at(101, 900), forkAt(1, 256)), "after 0/100", fine},
		"one with our number":     {primary(at(2, 900), forkAt(1, 256)), "after 0/100", fine},
		"the source of a drill":   {primary(at(1, 900)), "after 0/1F4", fine},
	} {
		for mayLose, want := range map[bool]string{false: c.careful, true: c.forced} {
			if got := outcome(true, mayDemote([]answer{c.other}, 7, 2, cluster.History{forkAt(1, 500)}, mayLose)); !strings.Contains(got, want) {
				t.Errorf("%s, may lose %t: %s, want %s", name, mayLose, got, want)
			}
		}
	}
}

func TestFitWithConsent(t *testing.T) {
	own, other := walEnd{at(2, 1<<30), cluster.History{forkAt(1, 500)}}, primary(at(101, 900), forkAt(1, 700))
	if _, err := fit(own, other, false); err == nil {
		t.Error("a gigabyte is discarded without consent")
	}
	if fork, err := fit(own, other, true); fork != 500 || err != nil {
		t.Errorf("the fork is %d: %v", fork, err)
	}
}
