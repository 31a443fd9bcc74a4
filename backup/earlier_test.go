// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// datedBucket has a modification time for each folder, and fails after each deletion.
type datedBucket struct {
	*memBucket
	written map[string]time.Time
}

func (b datedBucket) List(ctx context.Context, prefix string) ([]bucket.Info, error) {
	b.at = b.written[strings.TrimSuffix(prefix, "/")]
	return b.memBucket.List(ctx, prefix)
}

func (b datedBucket) Delete(ctx context.Context, keys ...string) error {
	return cmp.Or(b.memBucket.Delete(ctx, keys[0]), errUnreachable)
}

// TestEarlierFolders: only this cluster's own past expires, however often the deletion is interrupted (PROTOCOL 19.23).
func TestEarlierFolders(t *testing.T) {
	type folder struct {
		id           string
		system       cluster.SystemID
		began, wrote int // days ago
		month, name  string
	}
	own := folder{"aaaaaaaa-18", 1, 40, 0, "2026-12", ""}
	usual := retention{window: 14 * baseInterval, earlier: 30 * baseInterval}
	months := func(n int) retention { return retention{earlier: usual.earlier, months: n} }
	upgraded, monthly := folder{"aaaaaaaa-17", 2, 90, 40, "", ""}, folder{"aaaaaaaa-17", 2, 90, 40, "2026-10", ""}
	restored := folder{"bbbbbbbb-17", 2, 200, 91, "", ""}
	for _, c := range []struct {
		what    string
		r       retention
		others  []folder
		deleted string
	}{
		{"a restore, then an upgrade", usual, []folder{upgraded, restored}, "aaaaaaaa-17 bbbbbbbb-17"},
		{"one is too young", retention{earlier: 50 * baseInterval}, []folder{upgraded, restored}, "bbbbbbbb-17"},
		{"within the recovery window", retention{window: 50 * baseInterval, earlier: baseInterval}, []folder{upgraded}, ""},
		{"another cluster", usual, []folder{{"cccccccc-18", 3, 90, 50, "", ""}}, ""},
		{"the same data under another name", usual, []folder{{"cccccccc-18", 1, 90, 50, "", "other"}}, ""},
		{"the original of this copy ran on for a day", usual, []folder{{"cccccccc-18", 1, 90, 39, "", ""}}, ""},
		{"a copy of this cluster", usual, []folder{{"aaaaaaaa-18-x", 1, 39, 38, "", ""}}, ""},
		{"a copy of its predecessor", usual, []folder{{"cccccccc-18", 1, 90, 40, "", ""}, {"dddddddd-18", 1, 80, 70, "", ""}}, "cccccccc-18"},
		{"a monthly backup that is kept", months(2), []folder{monthly, restored}, "bbbbbbbb-17"},
		{"a monthly backup, and no setting", months(0), []folder{monthly}, ""},
		{"an expired monthly backup", months(1), []folder{monthly}, "aaaaaaaa-17"},
	} {
		b := datedBucket{newMemBucket(), map[string]time.Time{}}
		var all []*Repository
		for _, f := range append([]folder{own}, c.others...) {
			repo, _ := openOrCreateRepository(t.Context(), b, Facts{ID: f.id, Cluster: f.name, System: f.system, Segment: tinySegment, Began: noon.AddDate(0, 0, -f.began)})
			all, b.written[f.id], b.objects[repo.walKey("x")] = append(all, repo), noon.AddDate(0, 0, -f.wrote), []byte{1}
			if f.month != "" {
				b.objects[repo.monthlyKey(f.month)] = []byte("{}")
			}
		}
		for range len(b.objects) {
			all[0].deletePredecessors(t.Context(), noon, c.r)
		}
		for _, repo := range all {
			if gone := strings.Contains(c.deleted, repo.ID); (b.objects[repo.walKey("x")] == nil) != gone || (b.objects[repo.indexKey()] == nil) != gone {
				t.Errorf("%s: %s should be deleted: %t", c.what, repo.ID, gone)
			}
		}
	}
}
