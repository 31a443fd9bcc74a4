// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestPastOfCluster: which folders a node searches for drops (PROTOCOL 25.7). A folder is written as its cluster's letter and its
// system's digit, the oldest first, and the first word of a case is the cluster that asks.
func TestPastOfCluster(t *testing.T) {
	for name, c := range map[string]struct{ folders, want string }{
		"promoted, recovered, or restored on new volumes": {"b1 a1 b1", "a1 b1"},
		"the same, before its first WAL":                  {"b1 a1", "a1"},
		"restored or upgraded":                            {"a2 a1 a2", "a1 a2"},
		"and undone":                                      {"a1 a1 a2", "a1 a2"},
		"a new folder on command":                         {"a1 a1 a1x", "a1 a1x"},
		"one after the other":                             {"c3 a1 a2 b2 b3 c3", "a1 a2 b2 b3 c3"},
		"on a witness":                                    {"b0 a1 b1", "a1 b1"},
		"a neighbour":                                     {"b1 a1 n9 b1", "a1 b1"},
		"a rehearsal":                                     {"a1 a1 b1", "a1"},
	} {
		var all []*Repository
		for folder := range strings.FieldsSeq(c.folders) {
			all = append(all, &Repository{ID: strings.Repeat(folder[:1], 8) + "-" + folder, System: cluster.SystemID(folder[1] - '0')})
		}
		got := strings.Fields(shortIDs(pastOf(all[1:], all[0].ID[:8]+"1234", all[0].System)))
		if slices.Sort(got); strings.Join(got, " ") != c.want {
			t.Errorf("%s: %q, want %s", name, got, c.want)
		}
	}
}

// TestDropsNameWhatIsNotSearched: only a folder that has ended before the period goes unmentioned.
func TestDropsNameWhatIsNotSearched(t *testing.T) {
	b, base := newMemBucket(), basesFromDaysAgo(0)[0]
	newFolder(t, b, "aaaaaaaa-17", 1, noon.AddDate(0, 0, -9))
	newFolder(t, b, "eeeeeeee-18", 2, noon.AddDate(0, 0, -8))
	unreadable := newFolder(t, b, "aaaaaaaa-18", 3, noon.Add(-time.Minute))
	unreadable.writeJSON(t.Context(), unreadable.baseMetadataKey(base.ID), base, false)
	b.objects[unreadable.walKey(lineage{Timeline: 2, segmentSize: tinySegment}.segmentName(101))] = []byte{1} // its history is lost
	newFolder(t, b, "bbbbbbbb-18", 3, noon)
	list, err := Search{Bucket: b, Cluster: "bbbbbbbb", Spool: t.TempDir()}.ListDrops(t.Context(), noon.Add(-time.Hour))
	want := []SearchedFolder{
		{ID: "eeeeeeee-18", Skipped: SkippedOtherCluster}, {ID: "aaaaaaaa-18", Skipped: SkippedAtError}, {ID: "bbbbbbbb-18", Skipped: SkippedNoBaseBackup},
	}
	if err == nil || !slices.Equal(list.Folders, want) {
		t.Errorf("%+v, %v", list.Folders, err)
	}
}
