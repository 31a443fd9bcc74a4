// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"time"
)

// TestChainToTest: these base backups are named after their age in days, and each day has one segment (PROTOCOL 19.6).
func TestChainToTest(t *testing.T) {
	ago := func(days int) time.Time { return noon.AddDate(0, 0, -days) }
	for _, c := range []struct {
		what   string
		last   restoreTest
		change func(*walSim, []BaseBackup)
		want   string
		until  uint64
	}{
		{"the longest", restoreTest{}, nil, "20", 92},
		{"the longest since the last test", restoreTest{At: ago(8)}, nil, "7", 98},
		{"the last but one, to the end", restoreTest{At: ago(2)}, nil, "2", 0},
		{"the one that failed", restoreTest{At: ago(1), Base: "8", Error: "no"}, nil, "8", 93},
		{"none up to a broken one", restoreTest{Broken: "7"}, nil, "2", 0},
		{"none with another key", restoreTest{}, func(_ *walSim, b []BaseBackup) { b[4].Key = "new" }, "0", 0},
		{"none across a gap", restoreTest{}, func(w *walSim, _ []BaseBackup) { delete(w.bucket.objects, w.repo.walKey(w.lineage.segmentName(85))) }, "7", 98},
	} {
		w, bases := newWALSim(t, 1), basesFromDaysAgo(20, 8, 7, 2, 0)
		for n := range uint64(101) {
			w.bucket.objects[w.repo.walKey(w.lineage.segmentName(n))] = []byte{1}
		}
		if c.change != nil {
			c.change(w, bases)
		}
		l, _ := w.repo.list(t.Context(), nil)
		if got := l.inventory(w.lineage, bases).chainToTest(c.last); got.base.ID != c.want || got.until != w.lineage.segmentStart(c.until) {
			t.Errorf("%s: from %s to %s", c.what, got.base.ID, got.until)
		}
	}
}

func TestWindowAfterBrokenChain(t *testing.T) {
	bases := basesFromDaysAgo(9, 5, 0)
	since := bases[0].Ended
	for broken, want := range map[string]time.Time{"": since, "expired": since, "5": nextSecond(noon), "0": {}} {
		if got := (restoreTest{Broken: broken}).limitWindow(since, bases); !got.Equal(want) {
			t.Errorf("after %q: %s", broken, got)
		}
	}
}
