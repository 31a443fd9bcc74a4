// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestChooseMonthly(t *testing.T) {
	for _, c := range []struct {
		what          string
		count         int
		stored, bases []int // days before 24 December
		unsound, want string
	}{
		{"the first of each month", 3, nil, []int{30, 25, 20, 1}, "", "30 20"},
		{"the oldest expires", 2, []int{80, 50}, []int{30, 20}, "", "50 20"},
		{"without the setting", 0, []int{80, 50}, []int{20}, "", "80 50"},
		{"a damaged one is not chosen", 2, nil, []int{20, 1}, "20", "1"},
		{"a damaged one is replaced", 2, []int{20}, []int{20, 1}, "20", "1"},
		{"a damaged one displaces none", 2, []int{80, 50}, []int{20}, "50", "80 50 20"},
	} {
		var got []string
		for _, b := range chooseMonthly(c.count, basesFromDaysAgo(c.stored...), basesFromDaysAgo(c.bases...), func(b BaseBackup) bool { return b.ID != c.unsound }) {
			got = append(got, b.ID)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %s", c.what, got)
		}
	}
}

// TestMonthlyRetention: a monthly backup keeps its files, its own WAL and its configuration, and leaves nothing when it expires
// (PROTOCOL 19.22).
func TestMonthlyRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWALSim(t, 1)
		repo, _ := openOrCreateRepository(t.Context(), w.bucket, w.repo.Facts)
		for day := range uint64(100) { // from 1 January 2000
			at := cluster.Position{Timeline: 1, LSN: w.lineage.segmentStart(day + 1)}
			b := BaseBackup{ID: fmt.Sprint(day), Began: time.Now(), Ended: time.Now(), Start: at, End: at, Archives: []Archive{{Name: "a", Parts: 1}}}
			b.End.LSN += 8
			for _, key := range []string{repo.tarKey(b.ID, "a", 0), repo.baseKey(b.ID, manifestFile), repo.walKey(w.lineage.segmentName(day + 1)),
				repo.configKey(storedVersion{day + 1, time.Now().UnixMilli()})} {
				w.bucket.objects[key] = []byte{1}
			}
			repo.writeJSON(t.Context(), repo.baseMetadataKey(b.ID), b, false)
			if _, err := repo.applyRetention(t.Context(), w.lineage, retention{window: time.Hour, months: 3, interval: baseInterval}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(baseInterval)
		}
		l, _ := repo.list(t.Context(), nil)
		var days []uint64
		for _, v := range repo.versionsAmong(configFolder, l.objects) {
			days = append(days, v.version-1)
		}
		if !slices.Equal(days, []uint64{31, 60, 91, 98, 99}) || len(l.objects) != 5*len(days) {
			t.Errorf("the configurations of days %v are left, among %v", days, l.objects)
		}
		lost := repo.walKey(w.lineage.segmentName(61))
		delete(w.bucket.objects, lost)
		var list strings.Builder
		PrintCatalog(t.Context(), &list, w.bucket)
		if text := list.String(); !strings.Contains(text, "restorable from 2000-04-08") || strings.Count(text, "monthly:") != 3 || strings.Count(text, "UNUSABLE") != 1 {
			t.Error(text)
		}
		if _, err := (Search{Bucket: w.bucket}).Find(t.Context(), RecoveryTarget{Line: "l", Month: "2000-03"}); !strings.Contains(fmt.Sprint(err), lost) {
			t.Error(err)
		}
	})
}

// TestMonthlyTarget: in a shared bucket, another cluster's backup is restored only by name.
func TestMonthlyTarget(t *testing.T) {
	b := newMemBucket()
	for id, month := range map[string]string{"aaaaaaaa-17": "2026-10", "aaaaaaaa-18": "2026-11", "bbbbbbbb-18": "2026-11"} {
		repo, _ := openOrCreateRepository(t.Context(), b, Facts{ID: id, Segment: tinySegment})
		b.objects[repo.monthlyKey(month)] = []byte("{}")
	}
	for _, c := range [][3]string{
		{"monthly:2026-11", "aaaaaaaa01", "in aaaaaaaa-18"},
		{"bbbbbbbb-18@MONTHLY:2026-11", "aaaaaaaa01", "in bbbbbbbb-18"},
		{"monthly:2026-10", "bbbbbbbb01", "you mean: aaaaaaaa-17@monthly:2026-10"},
		{"monthly:2026-10", "", "you mean: aaaaaaaa-17@monthly:2026-10"},
		{"monthly:2026-09", "", "has no backup monthly:2026-09"},
		{"monthly:2026-13", "", "such as monthly:"},
	} {
		var repo *Repository
		m, err := ParseRecoveryTarget(c[0])
		if err == nil {
			repo, err = chooseMonthlyRepository(t.Context(), b, m, c[1])
		}
		got := fmt.Sprint(err)
		if err == nil {
			got = "in " + repo.ID
		}
		if !strings.Contains(got, c[2]) {
			t.Errorf("%q: %s", c, got)
		}
	}
}

func TestStoredSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAuditLab(t, newAgeKey())
		l.nextSegment(false)
		var all, wal int64
		for _, o := range l.objects() {
			if !strings.HasPrefix(o.Key, repositoryIndex) {
				all += o.Size
			}
			if strings.Contains(o.Key, "/0000000200") || strings.Contains(o.Key, ".history") {
				wal += o.Size
			}
		}
		if c, err := ReadCatalog(t.Context(), l.open("")); err != nil || c.Stored != all || c.Lines[0].Stored != all || c.Lines[0].StoredWAL != wal {
			t.Errorf("%+v, want %d and %d: %v", c, all, wal, err)
		}
	})
}
