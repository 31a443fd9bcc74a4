// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestForerunners(t *testing.T) {
	const day = 24 * time.Hour
	type line struct {
		id, name         string
		initialized, age time.Duration // before noon
		bytes            int64         // zero: it has no base backup
	}
	fresh, old := line{"bbbbbbbb-18", "shop", time.Minute, 0, 30}, line{"aaaaaaaa-18", "shop", 90 * day, 90 * day, 900}
	for _, c := range []struct {
		name           string
		own            line
		others         []line
		written, after time.Duration // from noon: the others' last write, and now
		want           string
	}{
		{name: "alone", own: fresh},
		{name: "empty beside the lost one", own: fresh, others: []line{old}, want: "restore --at aaaaaaaa-18@latest"},
		{name: "a week later", own: fresh, others: []line{old}, after: 7 * day},
		{name: "restored", own: line{"bbbbbbbb-18", "shop", 2 * day, 0, 30}, others: []line{old, {"cccccccc-18", "shop", 2 * day, 2 * day, 30}}},
		{name: "replaced in place", own: fresh, others: []line{old, {"bbbbbbbb-18-1", "shop", time.Hour, time.Hour, 30}}},
		{name: "adopted older data", own: line{"bbbbbbbb-18", "shop", 2 * day, 0, 30}, others: []line{{"cccccccc-18", "shop", day, day, 30}}},
		{name: "another project", own: fresh, others: []line{{"aaaaaaaa-18", "blog", day, day, 900}}},
		{name: "a neighbour that runs", own: fresh, others: []line{old}, written: time.Hour, after: time.Hour},
		{name: "copied here later", own: fresh, others: []line{old}, written: time.Hour, after: 3 * time.Hour, want: "aaaaaaaa-18@latest"},
		{name: "nothing to restore", own: fresh, others: []line{{"aaaaaaaa-18", "shop", day, day, 0}}},
		{name: "the newest is empty too", own: fresh, others: []line{old, {"cccccccc-18", "shop", day, day, 30}}, want: "2 earlier ones, which pgquorum backups lists. The largest is aaaaaaaa-18"},
		{name: "the lost one was a restore", own: fresh, others: []line{old, {"cccccccc-18", "shop", 90 * day, day, 800}}, want: "an earlier one: cccccccc-18"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newMemBucket()
			b.at = noon.Add(c.written)
			create := func(l line) *Repository {
				system := cluster.SystemID(noon.Add(-l.initialized).Unix()) << 32
				repo, err := openOrCreateRepository(t.Context(), b, Facts{ID: l.id, Cluster: l.name, System: system, Postgres: 18, Segment: tinySegment, Began: noon.Add(-l.age)})
				base := basesFromDaysAgo(0)[0]
				base.Bytes = l.bytes
				if err == nil && l.bytes != 0 {
					err = repo.writeJSON(t.Context(), repo.baseMetadataKey(base.ID), base, false)
				}
				if err != nil {
					t.Fatal(err)
				}
				return repo
			}
			for _, l := range c.others {
				create(l)
			}
			found, err := findForerunners(t.Context(), create(c.own), noon.Add(c.after))
			got := forerunnerProblem(found).String()
			if err != nil || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
				t.Errorf("%q, %v; want %q", got, err, c.want)
			}
		})
	}
}
