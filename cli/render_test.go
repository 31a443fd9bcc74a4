// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
)

func TestBackups(t *testing.T) {
	taken := status.Backups{BehindS: 3, Last: "2026-12-24T00:08:12Z", By: "pg2", Bytes: 23 << 20, Since: "2026-12-24T00:08:15Z", Doing: "pg3: copying the data"}
	const text = "restorable to any time since 2026-12-24 00:08:15 UTC, 3 s behind; newest base backup 2026-12-24 00:08 by pg2, 23 MB; now pg3: copying the data"
	lacking := taken
	lacking.Lacking = "PGQUORUM_BACKUP is missing on pg3"
	for want, b := range map[string]status.Backups{
		"not known yet: the bucket is being read, or the first base backup is being taken and tested, unless a problem is named below": {}, text: taken, text + ". " + lacking.Lacking: lacking,
		lacking.Lacking: {Lacking: lacking.Lacking}, // the primary says nothing

		"nothing can be restored from the current folder: it has no complete base backup; encrypted since 2026-12-24 00:08:15 UTC": {Restorable: "no", EncryptedSince: taken.Since},
		"the newest commits cannot be restored; newest base backup 2026-12-24 00:08 by pg2, 0 MB":                                  {Restorable: "no", Last: taken.Last, By: "pg2"},
		"unknown: the bucket has not been checked lately; newest base backup 2026-12-24 00:08 by pg2, 0 MB":                        {Restorable: "unknown", Last: taken.Last, By: "pg2"},
	} {
		if got := describeBackups(b); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestStatusWording(t *testing.T) {
	for want, change := range map[string]func(*status.Doc){
		"redundant yes, but writes stop\n":       func(d *status.Doc) { d.Caveat = "writes stop" },
		"redundant unknown":                      func(d *status.Doc) { d.Redundant, d.Redundancy = false, "unknown" },
		"postgres  18\n":                         func(d *status.Doc) { d.Members[0].Data, d.Members[0].Image = 18, 18 },
		"free      20 GB on pg1; 30 MB on pg3\n": func(d *status.Doc) { d.Members[0].DiskFree, d.Members[2].DiskFree = 20<<30, 30<<20 },
		"pg3   joining":                          func(d *status.Doc) { d.Members[2].Role, d.Members[2].Joining = status.RoleLearner, true },
		"not in the set of synchronous nodes":    func(d *status.Doc) { d.Members[2].WhyNot = "not in the durability set" },
		"stopped early: it does not start\n": func(d *status.Doc) {
			d.Restart = &status.Restart{Failure: "it does not start. See pgquorum status"}
			d.Members[2].Config = &status.MemberConfig{Held: []string{"huge_pages"}}
		},
		"wal_level. Run `pgquorum restart`": func(d *status.Doc) { d.Members[2].Config = &status.MemberConfig{PendingRestart: []string{"wal_level"}} },
	} {
		d := docs()["healthy"]
		if change(&d); !strings.Contains(Render(d), want) {
			t.Errorf("%q is not in\n%s", want, Render(d))
		}
	}
}
