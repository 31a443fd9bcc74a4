// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestExpiredKeys: a four-day recovery window needs the base backup from before it, and all WAL since.
func TestExpiredKeys(t *testing.T) {
	repo := &Repository{ID: "l", Segment: tinySegment}
	lin := lineage{Timeline: 3, Before: cluster.History{{Timeline: 1, Switch: 95*tinySegment + 5}}, segmentSize: tinySegment}
	var objects []bucket.Info
	for n := uint64(90); n < 100; n++ {
		objects = append(objects, bucket.Info{Key: repo.walKey(lin.segmentName(n)), Modified: noon})
	}
	for _, k := range []string{"base/9/a.000", "base/5/a.000", "base/2/a.000", "base/under-way/a.000", "wal/00000003.history.zst", "part/00000001000000000000005B.zst"} {
		objects = append(objects, bucket.Info{Key: "l/" + k, Modified: noon})
	}
	objects = append(objects, bucket.Info{Key: "l/base/left-behind/a.000", Modified: noon.Add(-72 * time.Hour)})
	bases := basesFromDaysAgo(9, 8, 5, 2, 0)
	want := []string{
		"l/backups/9.json", "l/backups/8.json",
		"l/wal/00000001000000000000005A.zst", "l/wal/00000001000000000000005B.zst", "l/wal/00000001000000000000005C.zst",
		"l/wal/00000001000000000000005D.zst", "l/wal/00000001000000000000005E.zst",
		"l/base/9/a.000", "l/part/00000001000000000000005B.zst", "l/base/left-behind/a.000",
	}
	if got := expiredKeys(noon, 4*24*time.Hour, repo, lin, bases, objects); !slices.Equal(got, want) {
		t.Errorf("deleted: %s", strings.Join(got, "\n"))
	}
	jumped := basesFromDaysAgo(4, 3, 2, 1, -365)
	if got := expiredKeys(retention{interval: baseInterval}.trustedTime(noon.AddDate(1, 0, 0), jumped), 4*24*time.Hour, repo, lin, jumped, objects); slices.Contains(got, "l/backups/4.json") {
		t.Errorf("a clock that jumps ahead deletes %s", got)
	}
	bases[2].End.LSN = 96 * tinySegment // after the switchpoint of a failover
	if got := expiredKeys(noon, 4*24*time.Hour, repo, lin, bases, objects); slices.Contains(got, "l/backups/8.json") {
		t.Errorf("the last one is deleted from which any moment can be reached: %s", got)
	}
	// The first base backup is on an abandoned branch, and the next starts before it.
	left, begun := basesFromDaysAgo(1)[0], basesFromDaysAgo(0)[0]
	begun.Start = cluster.Position{Timeline: 3, LSN: 96 * tinySegment}
	begun.End = begun.Start
	if got := expiredKeys(noon, 4*24*time.Hour, repo, lin, []BaseBackup{left, begun}, objects); slices.Contains(got, repo.walKey(lin.segmentName(96))) {
		t.Errorf("WAL is deleted that the newest one needs: %s", got)
	}
	if got := expiredKeys(noon, 4*24*time.Hour, repo, lin, nil, objects); got != nil {
		t.Errorf("without a base backup: %s", got)
	}
}

// TestLongestRetention: each node reports its retention period, and the longest applies (PROTOCOL 19.7).
func TestLongestRetention(t *testing.T) {
	a := newIdleArchiver(t)
	a.Keep, a.KeepMonthly, a.KeepEarlier = 90*baseInterval, 12, 30*baseInterval
	a.SetState(ClusterState{Follows: true})
	told := a.published
	other := StandbyInfo{Keep: time.Duration(told.KeepS) * time.Second, KeepMonthly: told.KeepMonthly, KeepEarlier: time.Duration(told.KeepEarlierS) * time.Second}
	own := &Archiver{Keep: baseInterval, KeepEarlier: baseInterval}
	if got := own.retention(ClusterState{Standbys: []StandbyInfo{other}}); got != (retention{a.Keep, 12, a.KeepEarlier, baseInterval}) {
		t.Errorf("%+v", got)
	}
	for _, state := range []ClusterState{{Standbys: []StandbyInfo{{}, other}}, {MayUndo: true}} {
		if got := own.retention(state); got.earlier != 0 {
			t.Errorf("earlier folders expire with %+v", state)
		}
	}
}

// TestFailedRestoreTestKeepsOldBackups: while the newest backup cannot be restored, an old one may be the last good one
// (PROTOCOL 19.7).
func TestFailedRestoreTestKeepsOldBackups(t *testing.T) {
	w := newWALSim(t, 1)
	for i, id := range []string{"a", "b"} {
		at := time.Now().Add(time.Duration(i-10) * time.Hour)
		b := BaseBackup{ID: id, Began: at, Ended: at, Start: cluster.Position{Timeline: 1, LSN: tinySegment}, End: cluster.Position{Timeline: 1, LSN: tinySegment + 8}}
		if err := w.repo.writeJSON(t.Context(), w.repo.baseMetadataKey(id), b, false); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		last restoreTest
		want int
	}{{restoreTest{Error: "it does not start"}, 2}, {restoreTest{}, 1}} {
		if err := w.repo.writeJSON(t.Context(), w.repo.restoreTestKey(), c.last, false); err != nil {
			t.Fatal(err)
		}
		_, retentionErr := w.repo.applyRetention(t.Context(), w.lineage, retention{window: time.Hour})
		if left, err := w.repo.BaseBackups(t.Context()); err != nil || len(left) != c.want {
			t.Errorf("after the restore test %+v, %d backups are left, want %d (%v, %v)", c.last, len(left), c.want, retentionErr, err)
		}
	}
}
