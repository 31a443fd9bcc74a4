// SPDX-License-Identifier: Apache-2.0

package api

import (
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestWrongClock(t *testing.T) {
	v := onPrimary()
	check := func(want ...string) {
		t.Helper()
		var got []string
		for _, p := range Status(v).Problems.With(cluster.ProblemClock) {
			got = append(got, string(p.Node)+": "+p.Summary)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	check()
	pg2, pg3 := &v.Peers[0], &v.Peers[1]
	v.Local.AheadMS = map[cluster.Incarnation]int64{pg2.Inc: 9000, pg3.Inc: 8000}
	check("pg1: its clock is 9s behind pg2 and 8s behind pg3")
	delete(v.Local.AheadMS, pg3.Inc)
	pg3.Status.AheadMS = v.Local.AheadMS
	check("pg2: its clock is 9s ahead of pg1 and 9s ahead of pg3")
	pg3.Status = nil
	check("pg1: its clock is 9s behind pg2", "pg2: its clock is 9s ahead of pg1")
	pg2.Status = nil
	check()
}
