// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// TestDamagedBaseBackup: it is kept, does not count, and another node takes the next (PROTOCOL 24.7).
func TestDamagedBaseBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAuditLab(t, "", "")
		pgtest.WritePageFormat(t, l.data, 1)
		pgtest.Overwrite(t, l.data+"/base/5/9", 0, pgtest.GarbagePage())
		var left atomic.Int32
		runBaseBackup = func(ctx context.Context, s basebackup.Server, wal bool, to basebackup.Sink) (_, _ cluster.Position, _ string, _ error) {
			if left.Add(-1) < 0 {
				return l.baseBackup(ctx, s, wal, to)
			}
			wait(ctx, nil, time.Second)
			at, page := cluster.Position{Timeline: 2, LSN: labSegment + 40}, string(pgtest.GarbagePage())
			return at, at, "", sendOneFile(to, "base/5/9", page, page)
		}
		check := func(clean, damaged int) {
			t.Helper()
			c, err := ReadCatalog(t.Context(), l.open(""))
			if l.must(err); len(c.Lines[0].Bases) != clean || len(c.Lines[0].Damaged) != damaged || c.Lines[0].Bases[clean-1].Node != "pg1" {
				t.Fatalf("%+v", c)
			}
		}
		left.Store(1)
		l.requestBackup()
		check(2, 1)

		left.Store(9)
		l.state.Asked++
		l.within(time.Minute, "the request to fail", func() bool { return strings.Contains(l.status().Failure, "block 0 of base/5/9") })
		l.run(time.Minute)
		check(2, 3)
	})
}

// TestBackupsWithoutCleanCopy: they keep their schedule, expire, and never replace the clean one (PROTOCOL 24.7).
func TestBackupsWithoutCleanCopy(t *testing.T) {
	for name, keys := range map[string][]string{"pg1": {""}, "pg2": {"", ""}} {
		t.Run("taken by "+name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newAuditLab(t, keys...)
				pgtest.WritePageFormat(t, l.data, 1)
				pgtest.Overwrite(t, l.data+"/base/5/9", 0, pgtest.GarbagePage())
				var taken atomic.Int32
				runBaseBackup = func(_ context.Context, _ basebackup.Server, _ bool, to basebackup.Sink) (_, _ cluster.Position, _ string, _ error) {
					taken.Add(1)
					at, page := cluster.Position{Timeline: 2, LSN: labSegment + 40}, string(pgtest.GarbagePage())
					return at, at, "", sendOneFile(to, "base/5/9", page, page)
				}
				l.state.Damaged = true
				for range 5 {
					for _, n := range l.nodes { // their polling would make a day slow
						n.kill()
					}
					time.Sleep(baseInterval)
					for i := range l.nodes {
						l.start(i, "")
					}
					l.run(2 * time.Minute)
				}
				c, err := ReadCatalog(t.Context(), l.open(""))
				l.must(err)
				line := c.Lines[0]
				if n := len(line.Damaged); taken.Load() != 5 || len(line.Bases) != 1 || n < 3 || n > 4 || line.Damaged[0].Node != name {
					t.Fatalf("%d were taken: %+v", taken.Load(), line)
				}
				l.cashClaims("")

				l.state.Damaged, runBaseBackup = false, l.baseBackup
				l.within(time.Minute, "a clean backup after the repair", l.healthy)
			})
		})
	}
}

func TestRetentionOfDamagedBackups(t *testing.T) {
	// A backup is "-" if it is clean, or has a letter for each damaged page. Only the last is within the window.
	for all, want := range map[string]string{
		"- a a a":   "- a a",
		"a a a":     "a a",
		"- - a":     "- - a",
		"- a -":     "- a -",
		"a -":       "a -",
		"- a - -":   "- -",
		"a b ab ab": "a b ab ab",
		"ab a a":    "a a",
	} {
		var bases []BaseBackup
		for id := range strings.FieldsSeq(all) {
			b := BaseBackup{ID: id}
			for _, page := range strings.Trim(id, "-") {
				b.Damage = append(b.Damage, cluster.Page{File: string(page)})
			}
			bases = append(bases, b)
		}
		bases[len(bases)-1].Ended = noon
		_, kept := splitExpired(bases, func(b BaseBackup) bool { return b.Ended.Before(noon) })
		if !slices.EqualFunc(kept, strings.Fields(want), func(b BaseBackup, id string) bool { return b.ID == id }) {
			t.Errorf("of %q it keeps %+v", all, kept)
		}
	}
}
