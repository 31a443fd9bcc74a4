// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
)

func TestReplicatedSettings(t *testing.T) {
	for want, change := range map[string]func(*status.Doc, map[string]NodeFacts){
		"ok the same on pg1, pg2, pg3": func(*status.Doc, map[string]NodeFacts) {},
		"ok pg1, pg2, pg3 have the cluster's configuration, but some have values of their own for work_mem": func(d *status.Doc, answers map[string]NodeFacts) {
			d.Config.Differences, answers["pg3"].Settings["work_mem"] = []status.Difference{{Name: "work_mem"}}, "1MB"
		},
		"ok the same on pg1, pg2, pg3. Pending until pgquorum restart: wal_level": func(d *status.Doc, _ map[string]NodeFacts) {
			d.Members[0].Config.PendingRestart = []string{"wal_level"}
		},
		"TROUBLE pg2: it does not use the cluster's huge_pages":                        func(d *status.Doc, _ map[string]NodeFacts) { d.Members[1].Config.Held = []string{"huge_pages"} },
		"TROUBLE pg2: Postgres would not start":                                        func(d *status.Doc, _ map[string]NodeFacts) { d.Members[1].Config.Invalid = "line 3" },
		"unknown could not check: the current configuration is ":                       func(d *status.Doc, _ map[string]NodeFacts) { d.Members[2].Config.Version = 6 },
		"unknown could not check: the current configuration is not known to be on pg2": func(d *status.Doc, _ map[string]NodeFacts) { d.Members[1].Config.Stale = true },
		"TROUBLE POSTGRES_USER is set to bob on pg1": func(_ *status.Doc, answers map[string]NodeFacts) {
			answers["pg1"].Settings[userVariable], answers["pg2"].Settings[userVariable] = "bob", "postgres"
		},
	} {
		d, answers := threeNodes()
		d.Config = &status.Config{Version: 7}
		for i := range d.Members {
			d.Members[i].Config = &status.MemberConfig{Version: 7}
		}
		change(&d, answers)
		d.SetProblems(nil)
		if c := withProblems(d, checkSettings(d, answers))[0]; !strings.HasPrefix(c.State+" "+c.Text, want) {
			t.Errorf("got %+v, want %s", c, want)
		}
	}
}
