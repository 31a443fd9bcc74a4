// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestSuccessor(t *testing.T) {
	minute := func(n int) time.Time { return noon.Add(time.Duration(n) * time.Minute) }
	line := func(id string, timeline cluster.Timeline, from, to int) span {
		return span{Repository: &Repository{ID: id, Began: minute(from)}, last: minute(to), timeline: timeline}
	}
	for name, c := range map[string]struct {
		others []span
		want   string
	}{
		"restored twice":                   {[]span{line("c", 6, 30, 40), line("b", 4, 21, 22)}, "c"},
		"just begun":                       {[]span{line("b", 0, 21, 21)}, "b"},
		"an upgrade that was undone":       {[]span{line("a", 5, 0, 30)}, "a"},
		"a predecessor in a copied bucket": {[]span{line("a", 1, 0, 30)}, ""},
		"a rehearsal that has ended":       {[]span{line("b", 4, 12, 15)}, ""},
		"a rehearsal that runs":            {[]span{line("b", 4, 12, 21)}, ""},
		"a copy that has outlived it":      {[]span{line("b", 4, 12, 30)}, "b"},
	} {
		if got := successor(line("own", 3, 10, 20), c.others, 2*time.Minute); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
	repo := func(id string, system cluster.SystemID) *Repository {
		return &Repository{ID: id, System: system}
	}
	all := []*Repository{repo("aaaaaaaa-17", 1), repo("bbbbbbbb-18", 2), repo("bbbbbbbb-17", 1), repo("cccccccc-17", 3)}
	if got := relatives(all, all[0]); len(got) != 3 || got[2] != all[1] {
		t.Errorf("a restore that was upgraded, and a neighbour: %v", got)
	}
}
