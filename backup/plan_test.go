// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestPlanRestore: an unreachable target is reported, with the remedy, before anything is downloaded.
func TestPlanRestore(t *testing.T) {
	b := newMemBucket()
	b.at = noon.Add(time.Hour)
	find := func(text, want string) {
		t.Helper()
		m, err := ParseRecoveryTarget(text)
		if err != nil {
			t.Fatal(err)
		}
		var got string
		if p, err := PlanRestore(t.Context(), b, m); err != nil {
			got = err.Error()
		} else {
			got = p.Base.ID
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
	find("latest", "there is no backup in memory")
	repo, err := openOrCreateRepository(t.Context(), b, Facts{ID: "a-18", Cluster: "shop", Postgres: 18, Segment: tinySegment, Began: noon})
	if err != nil {
		t.Fatal(err)
	}
	find("latest", "a-18 in memory has no complete base backup")
	for _, base := range basesFromDaysAgo(2, 0) {
		base.Ended = base.Ended.Add(time.Millisecond)
		if err := repo.writeJSON(t.Context(), repo.baseMetadataKey(base.ID), base, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := repo.writeJSON(t.Context(), repo.walKey((lineage{Timeline: 1, segmentSize: tinySegment}).segmentName(100)), "", false); err != nil {
		t.Fatal(err)
	}
	find("latest", "0")
	find("2026-12-24 11:59 UTC", "2")
	find("2026-12-24 13:14 UTC", "0") // the clocks may differ
	find("2026-12-22 12:00 UTC", "2026-12-22T12:00:00Z is before the first backup of a-18 in memory: the earliest recovery target is 2026-12-22T12:00:01Z")
	find("2026-12-22 12:00:01 UTC", "2")
	find("2026-12-25 12:00 UTC", "the backups of a-18 in memory end at 2026-12-24T13:00:00Z, before 2026-12-25T12:00:00Z: name an earlier time, or set PGQUORUM_RESTORE=latest")
	find("b-18@latest", "memory has no backups of b-18, but of a-18 (shop, Postgres 18, since 2026-12-24)")
	var list strings.Builder
	if err := PrintCatalog(t.Context(), &list, b); err != nil || !strings.Contains(list.String(), "restorable from 2026-12-24 12:00:01Z to 2026-12-24 13:00:00Z") {
		t.Errorf("%s%v", &list, err)
	}
	// A failover that lost WAL leaves the newest base backup on an abandoned branch.
	fork := fmt.Sprintf("1\t%s\n", cluster.LSN(99*tinySegment))
	if err := repo.putCompressed(t.Context(), repo.walKey("00000002.history"), strings.NewReader(fork), bucket.Options{}); err != nil {
		t.Fatal(err)
	}
	find("latest", "2")
	other, err := openOrCreateRepository(t.Context(), b, Facts{ID: "b-18", Cluster: "shop", Postgres: 18, Segment: tinySegment, Began: noon.Add(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	newer := "memory has a newer cluster without a complete base backup, which cannot be restored: b-18 (shop, Postgres 18, since 2026-12-24), " +
		"last written 2026-12-24T13:00:00Z. If its volumes still exist, start it and run pgquorum backup --wait. If it was started by mistake, or to give up its data, restore " +
		"a-18 (shop, Postgres 18, since 2026-12-24), last written 2026-12-24T13:00:00Z: write a-18@ before the value of PGQUORUM_RESTORE"
	for _, text := range []string{"latest", "partial", "2026-12-24 13:05 UTC"} {
		find(text, newer)
	}
	find("a-18@latest", "2")
	find("2026-12-24 12:30 UTC", "2") // the newer one did not exist yet
	if _, err := openOrCreateRepository(t.Context(), b, Facts{ID: "c-18", Cluster: "blog", Postgres: 18, Segment: tinySegment, Began: noon}); err != nil {
		t.Fatal(err)
	}
	find("latest", "memory is used by several clusters, and only a-18 (shop, Postgres 18, since 2026-12-24) has a complete base backup. If that is yours, write a-18@ before the value of PGQUORUM_RESTORE")
	if err := other.writeJSON(t.Context(), other.baseMetadataKey("0"), basesFromDaysAgo(1, 0)[0], false); err != nil {
		t.Fatal(err)
	}
	find("latest", "memory has backups of several clusters: a-18 (shop, Postgres 18, since 2026-12-24), b-18 (shop, Postgres 18, since 2026-12-24), c-18 (blog, Postgres 18, since 2026-12-24) without a base backup. Say which, as in PGQUORUM_RESTORE=<id>@<time> or <id>@latest (pgquorum backups shows what each has)")
	b.objects["lines/c-18.json"] = []byte("{}")
	find("latest", "the metadata object lines/c-18.json in memory is damaged (it describes no cluster): put it back if you have it, or see docs/guides/backup.md#troubleshoot-backups")
}

// TestMissingFile: Postgres takes a missing segment for the end of the WAL. Such a restore happens only on request.
func TestMissingFile(t *testing.T) {
	lin := lineage{Timeline: 1, segmentSize: tinySegment}
	for _, c := range []struct {
		name         string
		whole, parts []uint64 // the base backup begins in 100
		missing      uint64
	}{
		{"all there", []uint64{100, 101}, []uint64{102}, 0},
		{"nothing is complete yet", nil, []uint64{100}, 0},
		{"an old part was not deleted", []uint64{100, 101}, []uint64{100}, 0},
		{"missing before the base backup", []uint64{98, 100}, nil, 0},
		{"missing before a file", []uint64{100, 102}, nil, 101},
		{"missing before a part", []uint64{100}, []uint64{102}, 101},
		{"never finished", []uint64{100, 102}, []uint64{101}, 101},
	} {
		t.Run(c.name, func(t *testing.T) {
			b, base := newMemBucket(), basesFromDaysAgo(0)[0]
			repo, err := openOrCreateRepository(t.Context(), b, Facts{ID: "a-18", Cluster: "shop", Postgres: 18, Segment: tinySegment, Began: noon})
			if err != nil {
				t.Fatal(err)
			}
			err = repo.writeJSON(t.Context(), repo.baseMetadataKey(base.ID), base, false)
			for _, n := range c.whole {
				err = errors.Join(err, repo.writeJSON(t.Context(), repo.walKey(lin.segmentName(n)), "", false))
			}
			for _, n := range c.parts {
				err = errors.Join(err, repo.writeJSON(t.Context(), repo.partialKey(lin.segmentName(n)), "", false))
			}
			var list strings.Builder
			partial, parseErr := ParseRecoveryTarget("a-18@partial")
			_, partialErr := PlanRestore(t.Context(), b, partial)
			if err := errors.Join(err, parseErr, partialErr, PrintCatalog(t.Context(), &list, b)); err != nil {
				t.Fatal(err)
			}
			_, err = PlanRestore(t.Context(), b, RecoveryTarget{})
			key, want := repo.walKey(lin.segmentName(c.missing)), c.missing != 0
			if (err != nil) != want || want && !strings.Contains(err.Error(), key) {
				t.Errorf("latest: %v", err)
			}
			if strings.Contains(list.String(), key) != want || strings.Contains(list.String(), "restorable from") == want {
				t.Errorf("the list:\n%s", &list)
			}
		})
	}
}

// lateHistoryBucket dates history files a day after everything else.
type lateHistoryBucket struct{ *memBucket }

func (b lateHistoryBucket) List(ctx context.Context, prefix string) ([]bucket.Info, error) {
	list, err := b.memBucket.List(ctx, prefix)
	for i := range list {
		if strings.Contains(list[i].Key, ".history") {
			list[i].Modified = b.at.Add(24 * time.Hour)
		}
	}
	return list, err
}

// TestHistoryFileDoesNotExtendWindow: a history file holds no commits, so its time does not extend the recovery window.
func TestHistoryFileDoesNotExtendWindow(t *testing.T) {
	b, base := lateHistoryBucket{newMemBucket()}, basesFromDaysAgo(0)[0]
	b.at = noon.Add(time.Hour)
	repo, err := openOrCreateRepository(t.Context(), b, Facts{ID: "a-18", Segment: tinySegment})
	if err != nil {
		t.Fatal(err)
	}
	lin := lineage{2, cluster.History{{Timeline: 1, Switch: 105 * tinySegment}}, tinySegment}
	var list strings.Builder
	err = errors.Join(repo.writeJSON(t.Context(), repo.baseMetadataKey(base.ID), base, false), repo.writeJSON(t.Context(), repo.walKey(lin.segmentName(100)), "", false),
		repo.archiveHistory(t.Context(), lin), PrintCatalog(t.Context(), &list, b))
	if err != nil || !strings.Contains(list.String(), " to 2026-12-24 13:00:00Z") {
		t.Errorf("%s%v", &list, err)
	}
}
