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

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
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

func TestRetentionOfDamagedBackups(t *testing.T) {
	now, repo := time.Now(), &Repository{Facts: Facts{ID: "x", Segment: labSegment}}
	base := func(days int) BaseBackup {
		at := now.AddDate(0, 0, -days)
		return BaseBackup{ID: baseID("pg1", at), Began: at, Ended: at, End: cluster.Position{Timeline: 1}}
	}
	old, kept, accepted := base(30).ID, base(10).ID, base(15)
	accepted.Damage = cluster.Pages{{}} // an operator has copied its metadata, in order to restore it
	objects := []bucket.Info{{Key: repo.tarKey(old, "a", 0)}, {Key: repo.tarKey(kept, "a", 0)}, {Key: repo.damagedKey(old)}, {Key: repo.damagedKey(kept)}}
	got := expiredKeys(now, 72*time.Hour, repo, lineage{1, nil, labSegment}, []BaseBackup{base(20), accepted, base(1), base(0)}, objects)
	if !slices.Equal(got, []string{objects[0].Key, objects[2].Key}) {
		t.Errorf("deletes %q", got)
	}
}
