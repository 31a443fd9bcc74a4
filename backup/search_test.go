// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// newFolder makes a repository that has the WAL of the base backups of basesFromDaysAgo.
func newFolder(t *testing.T, b *memBucket, id string, system cluster.SystemID, began time.Time) *Repository {
	t.Helper()
	repo, err := openOrCreateRepository(t.Context(), b, Facts{ID: id, System: system, Cluster: "shop", Postgres: 18, Segment: tinySegment, Began: began})
	if err != nil {
		t.Fatal(err)
	}
	for n := range uint64(101) {
		b.objects[repo.walKey(lineage{Timeline: 1, segmentSize: tinySegment}.segmentName(n))] = []byte{1}
	}
	return repo
}

func TestDamagedBaseBackupIsTheLastResort(t *testing.T) {
	b, bases := newMemBucket(), basesFromDaysAgo(2, 0)
	repo, clean, damaged := newFolder(t, b, "a-18", 1, noon), bases[0], bases[1]
	damaged.Damage = cluster.Pages{{}}
	expect := func(when string, want BaseBackup) {
		t.Helper()
		found, err := Search{Bucket: b}.Find(t.Context(), RecoveryTarget{})
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		if warned := found.Warning() != ""; found.Base.ID != want.ID || warned != (want.ID == damaged.ID) {
			t.Errorf("%s: it takes %s, want %s; the warning is %q", when, found.Base.ID, want.ID, found.Warning())
		}
	}
	repo.writeJSON(t.Context(), repo.damagedKey(damaged.ID), damaged, false)
	expect("without a clean one", damaged)
	repo.writeJSON(t.Context(), repo.baseMetadataKey(clean.ID), clean, false)
	expect("with an older, clean one", clean)
	delete(b.objects, repo.walKey(lineage{Timeline: 1, segmentSize: tinySegment}.segmentName(99)))
	expect("with a gap after that", damaged)
}

// TestRefusalNamesOtherFolders: the volumes were deleted, and an empty cluster asks for a time before that.
func TestRefusalNamesOtherFolders(t *testing.T) {
	b, base := newMemBucket(), basesFromDaysAgo(0)[0]
	newFolder(t, b, "aaaaaaaa-18", 1, noon.AddDate(0, 0, -9))
	own := newFolder(t, b, "bbbbbbbb-18", 2, noon)
	own.writeJSON(t.Context(), own.baseMetadataKey(base.ID), base, false)
	_, err := Search{Bucket: b, Cluster: "bbbbbbbb"}.Find(t.Context(), RecoveryTarget{Time: noon.Add(-time.Hour)})
	for _, want := range []string{"before the first backup of bbbbbbbb-18", "the target aaaaaaaa-18@2026-12-24T11:00:00Z"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v\nlacks %q", err, want)
		}
	}
}
