// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestTimeDecides: which repositories may be meant by a time (PROTOCOL 25.7). Times are hours after noon, and 0 is latest.
func TestTimeDecides(t *testing.T) {
	hour := func(n int) time.Time { return noon.Add(time.Duration(n) * time.Hour) }
	line := func(id string, system cluster.SystemID, timeline cluster.Timeline, from, to int) span {
		return span{&Repository{ID: strings.Repeat(id[:1], 8) + "-" + id, System: system, Began: hour(from)}, hour(to), timeline, true}
	}
	withoutBase := line("a2", 2, 5, 10, 11)
	withoutBase.restorable = false
	for name, c := range map[string]struct {
		spans []span
		want  map[int]string
	}{
		"restored in place":       {[]span{line("a", 1, 1, 0, 10), line("a2", 2, 5, 10, 20)}, map[int]string{15: "a2", 25: "a2", 0: "a2"}},
		"and undone":              {[]span{line("a", 1, 7, 0, 30), line("a2", 2, 5, 10, 20)}, map[int]string{15: "a2", 25: "a", 0: "a"}},
		"without a base backup":   {[]span{line("a", 1, 1, 0, 10), withoutBase}, map[int]string{0: "a a2"}},
		"restored on new volumes": {[]span{line("a", 1, 1, 0, 9), line("b", 1, 2, 10, 20)}, map[int]string{15: "b", 0: "a b"}},
		"a rehearsal":             {[]span{line("a", 1, 1, 0, 30), line("b", 1, 2, 10, 20)}, map[int]string{15: "a b", 25: "a", 35: "a b"}},
		"a neighbour":             {[]span{line("a", 1, 1, 0, 30), line("b", 2, 1, 10, 20)}, map[int]string{15: "a b", 25: "a b"}},
		"moved volumes":           {[]span{line("a", 1, 1, 0, 9), line("a2", 1, 3, 10, 20)}, map[int]string{15: "a2", 0: "a2"}},
		"copied volumes":          {[]span{line("a", 1, 1, 0, 20), line("a2", 1, 3, 10, 20)}, map[int]string{15: "a a2", 0: "a a2"}},
	} {
		for n, want := range c.want {
			var at time.Time
			if n != 0 {
				at = hour(n)
			}
			if got := shortIDs(inForce(c.spans, at)); got != want {
				t.Errorf("%s, at hour %d: %q, want %q", name, n, got, want)
			}
		}
	}
	all := []*Repository{line("a", 1, 1, 0, 0).Repository, line("n", 9, 1, 1, 0).Repository, line("a2", 2, 1, 2, 0).Repository, line("b", 2, 1, 10, 0).Repository}
	for n, want := range map[int]string{15: "b", 5: "a a2 b"} {
		if got := shortIDs(ancestry(all, hour(n), "bbbbbbbb1234")); got != want {
			t.Errorf("cluster b considers %q at hour %d", got, n)
		}
	}
}

func shortIDs(all []*Repository) string {
	var ids []string
	for _, r := range all {
		ids = append(ids, r.ID[9:])
	}
	return strings.Join(ids, " ")
}
