// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestStall: PID 1 reports a stalled archive, whatever the child reports.
func TestStall(t *testing.T) {
	busy, standby := backup.ClusterState{Primary: true, End: 1000}, backup.ClusterState{Follows: true, End: 1000}
	for _, c := range []struct {
		name    string
		state   backup.ClusterState
		reports func(second int) *cluster.Archive // nil: nothing
		want    string
	}{
		{"it never speaks", busy, func(int) *cluster.Archive { return nil }, "nothing has reached the bucket for 3m0s"},
		{"it begins again and again", busy, func(s int) *cluster.Archive { return &cluster.Archive{Sent: cluster.LSN(s % 2 * 500)} }, "nothing has reached"},
		{"it knows why", busy, func(int) *cluster.Archive {
			return new(cluster.Archive{Blocked: "access denied"}.WithProblems(cluster.Problems{{Severity: cluster.SeverityError, Summary: "access denied"}}))
		}, "access denied"},
		{"it is slow", busy, func(s int) *cluster.Archive { return &cluster.Archive{Sent: cluster.LSN(s / 60)} }, ""},
		{"nothing is written", busy, func(int) *cluster.Archive { return &cluster.Archive{Sent: 1000} }, ""},
		{"a standby", standby, func(int) *cluster.Archive { return nil }, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var reported cluster.Archive
			k, now := &Supervisor{Tell: func(a cluster.Archive) { reported = a }}, time.Unix(1e9, 0)
			for second := range 181 {
				if status := c.reports(second); status != nil {
					k.setStatus(*status)
				}
				k.checkStall(c.state, now.Add(time.Duration(second)*time.Second))
			}
			if stalled := c.want != ""; !strings.Contains(reported.AllProblems().Trouble().String(), c.want) || stalled != (reported.AllProblems().Trouble().String() != "") || stalled != (reported.AgeS > 170) {
				t.Errorf("after three minutes it is %d s behind, with the trouble %q; want %q", reported.AgeS, reported.AllProblems().Trouble().String(), c.want)
			}
			k.setStatus(cluster.Archive{Sent: 1000})
			k.checkStall(c.state, now.Add(182*time.Second))
			if reported != (cluster.Archive{Sent: 1000}) {
				t.Errorf("everything is archived, but it reports %+v", reported)
			}
		})
	}
}

// TestClaimsOfAHungChild: an idle cluster has no stall, but its claims expire too. An earlier problem does not hide that.
func TestClaimsOfAHungChild(t *testing.T) {
	var reported cluster.Archive
	k, began := &Supervisor{Tell: func(a cluster.Archive) { reported = a }}, time.Unix(1e9, 0)
	k.setStatus(cluster.Archive{Checked: 3, Since: 1, Encrypted: 2}.WithProblems(cluster.Problems{{Code: "earlier"}}))
	for minute := range 60 {
		k.checkStall(backup.ClusterState{Primary: true}, began.Add(time.Duration(minute)*time.Minute))
		if old := minute > 45; (reported == reported.Unverified()) != old || (len(reported.AllProblems()) == 2) != old {
			t.Fatalf("after %d minutes: %+v", minute, reported)
		}
	}
}
