// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestPartialRecord: only a record that fills its segment is zeroed, wherever it begins, and the records before it
// stay.
func TestPartialRecord(t *testing.T) {
	const seg, usable = 1 << 20, 1<<20 - longHeader - 127*shortHeader
	for name, c := range map[string]struct {
		before, size, have int // bytes of the record before the fork, of the one after it, and of the segment
		next, partial      bool
	}{
		"half":                       {before: 104, size: seg, have: seg, partial: true},
		"one byte too long":          {before: 104, size: usable - 104 + 1, have: seg, partial: true},
		"ends with the segment":      {before: 104, size: usable - 104, have: seg},
		"begins with a page":         {before: pageSize - longHeader, size: seg, have: seg, partial: true},
		"begins with a segment":      {size: 2 * seg, have: seg, partial: true},
		"only its length is there":   {before: usable - 8, size: 100, have: seg, partial: true},
		"the last page is missing":   {before: 104, size: seg, have: seg - pageSize},
		"nothing is after the fork":  {before: usable - 800, have: seg},
		"the next timeline is begun": {before: 104, size: seg, have: seg, next: true, partial: true},
	} {
		l := newLog(t)
		fork := cluster.HistoryEntry{Timeline: 1, Switch: l.base}
		if c.before > 0 {
			fork.Switch = l.record(c.before, 0)
		}
		if c.size > 0 {
			l.record(c.size, 0)
		}
		l.buf = l.buf[:min(len(l.buf), c.have)]
		l.write(t)
		if c.next {
			if err := os.WriteFile(filepath.Join(l.dir, SegmentName(3, l.base, seg)), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if partial, err := HasPartialRecord(l.dir, fork, seg); err != nil || partial != c.partial {
			t.Errorf("%s: partial is %t, %v", name, partial, err)
		}
		if cut, err := ZeroPartialRecord(l.dir, 3, cluster.History{fork}, seg); err != nil || cut != (c.partial && !c.next) {
			t.Errorf("%s: zeroed is %t, %v", name, cut, err)
		}
		if partial, err := HasPartialRecord(l.dir, fork, seg); err != nil || partial != c.next {
			t.Errorf("%s: afterwards partial is %t, %v", name, partial, err)
		}
		if text, _ := os.ReadFile(filepath.Join(l.dir, SegmentName(1, l.base, seg))); c.partial && !c.next && text[seg-1] != 0 {
			t.Errorf("%s: the end of the record is left", name)
		}
		p := l.params(l.base)
		p.RedoPoint = true
		if res, err := End(p); c.before > 0 && (err != nil || res.LSN < fork.Switch) {
			t.Errorf("%s: the WAL ends at %s, before %s: %v", name, res.LSN, fork.Switch, err)
		}
	}
}
