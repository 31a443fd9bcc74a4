// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

func TestBackups(t *testing.T) {
	taken := status.Backups{BehindS: 3, Last: "2026-12-24T00:08:12Z", By: "pg2", Bytes: 23 << 20, Since: "2026-12-24T00:08:15Z", Doing: "pg3: copying the data"}
	for want, b := range map[string]status.Backups{
		"not known yet": {},
		"restorable to any time since 2026-12-24 00:08:15 UTC, 3 s behind; now pg3: copying the data; newest base backup 2026-12-24 00:08 by pg2, 23 MB": taken,
		"unknown, see below": {Lacking: "PGQUORUM_BACKUP is missing on pg1"},

		"nothing can be restored from the current backup folder: it has no complete base backup; encrypted since 2026-12-24 00:08:15 UTC": {Restorable: "no", EncryptedSince: taken.Since},
		"the newest commits cannot be restored; newest base backup 2026-12-24 00:08 by pg2, 0 B":                                          {Restorable: "no", Last: taken.Last, By: "pg2"},
		"unknown: the bucket has not been checked lately; newest base backup 2026-12-24 00:08 by pg2, 0 B":                                {Restorable: "unknown", Last: taken.Last, By: "pg2"},
	} {
		d := docs()["healthy"]
		d.Backups = &b
		if got := strings.Join(strings.Fields(renderStatus(d, true)), " "); !strings.Contains(got, "backups "+want+" version") {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// verdictDocs are further situations of the golden files.
func verdictDocs() map[string]status.Doc {
	all := map[string]status.Doc{}
	for name, change := range map[string]func(*status.Doc){
		"verbose":     func(*status.Doc) {},
		"risks":       func(d *status.Doc) { d.Backups, d.Risks = nil, []string{status.RiskNoBackups, status.RiskNoChecksums} },
		"one-machine": func(d *status.Doc) { d.Risks = []string{status.RiskOneMachine, status.RiskLocalBackups} },
		"one-node":    func(d *status.Doc) { d.Node, d.Redundant, d.Members = "pg1", false, d.Members[:1] },
		"lost-node": func(d *status.Doc) {
			d.Redundant, d.Planned = false, "switchover" // which does not excuse it
			d.Members[2] = status.Member{Name: "pg3", Role: status.RoleStandby, State: status.StateUnreachable, UnreachableS: 21, WhyNot: "no link for 21s: connection refused"}
		},
		"lost-machine": func(d *status.Doc) {
			d.Redundant, d.ReplaceCommand = false, "pgquorum-db/deploy --hosts 10.0.0.1,10.0.0.2,NEW_ADDRESS"
			d.Members[2] = status.Member{Name: "pg3", Role: status.RoleStandby, State: status.StateUnreachable, UnreachableS: 21, WhyNot: "no link for 21s: no route to host"}
			d.Members[0].Machine, d.Members[1].Machine, d.Members[2].Machine = "10.0.0.1", "10.0.0.2", "10.0.0.3"
			d.Gateways = []status.Gateway{{Name: "gateway-pg1", Address: "172.18.0.4", Machine: "10.0.0.1"}}
		},
		"switchover": func(d *status.Doc) {
			*d = chosen(*d)
			d.Planned = "switchover"
		},
		"failing-backups": func(d *status.Doc) {
			d.Backups.BehindS = 95
			d.SetProblems(cluster.Problems{{Code: cluster.ProblemBackupBehind, Severity: cluster.SeverityError, Node: "pg1", Summary: "backups: WAL is not being archived: permission denied"}})
		},
		"restore": func(d *status.Doc) {
			d.Planned, d.Redundant, d.OneCopy = "restore", false, true
			d.Restore = "pg3 keeps the data from before the restore to 2027-01-02 15:00:00 UTC: `pgquorum restore --finish` deletes it once a second node has the new data, and `--undo` goes back to it"
			for i := 1; i < 3; i++ {
				d.Members[i] = status.Member{Name: d.Members[i].Name, Role: status.RoleStandby, State: status.StateCloning, Linked: true, WhyNot: "its data is from before the restore"}
			}
		},
		"mistyped-option": func(d *status.Doc) {
			const exit = `postgres exited (exit code 1): FATAL:  unrecognized configuration parameter "shared_bufers"`
			d.Primary, d.Phase, d.Redundant, d.Backups = "", string(cluster.PhaseElecting), false, nil
			var reported cluster.Problems
			report := func(node string, code cluster.ProblemCode, text string) {
				reported.Add(code, cluster.SeverityError, text, "")
				reported[len(reported)-1].Node = cluster.NodeName(node)
			}
			report("pg1", cluster.ProblemTaskFailed, "starting Postgres as the primary: start postgres: "+exit)
			for _, node := range []string{"pg2", "pg3"} {
				report(node, cluster.ProblemPostgresExited, exit)
				report(node, cluster.ProblemTaskFailed, "starting Postgres as a standby: start postgres: "+exit)
			}
			for i, m := range d.Members {
				d.Members[i] = status.Member{Name: m.Name, Role: status.RoleStandby, State: status.StateDown, Linked: true}
			}
			d.SetProblems(reported)
		},
		"standby-cluster": func(d *status.Doc) {
			*d = following()
			d.Followers = d.Followers[1:2]
		},
	} {
		d := docs()["healthy"]
		change(&d)
		all[name] = d
	}
	return all
}

func TestStatusWording(t *testing.T) {
	for want, change := range map[string]func(*status.Doc){
		"redundant yes, but writes stop\n": func(d *status.Doc) { d.Caveat = "writes stop" },
		"yes, but writes stop, and all nodes with data are on one machine\n": func(d *status.Doc) {
			d.Caveat, d.Members[2].Role, d.Risks = "writes stop", status.RoleWitness, []string{status.RiskOneMachine}
		},
		"next step for failover, first move":     func(d *status.Doc) { d.Risks, d.Pasted = []string{status.RiskOneMachine}, true },
		"`init --print --backup":                 func(d *status.Doc) { d.Risks, d.Pasted = []string{status.RiskOneMachine, status.RiskNoBackups}, true },
		"next step move to three":                func(d *status.Doc) { d.Risks = []string{status.RiskOneMachine} },
		"redundant unknown":                      func(d *status.Doc) { d.Redundant, d.Redundancy = false, "unknown" },
		"postgres  18\n":                         func(d *status.Doc) { d.Members[0].Data, d.Members[0].Image = 18, 18 },
		"free      20 GB on pg1; 30 MB on pg3\n": func(d *status.Doc) { d.Members[0].DiskFree, d.Members[2].DiskFree = 20<<30, 30<<20 },
		"pg3   joining":                          func(d *status.Doc) { d.Members[2].Role, d.Members[2].Joining = status.RoleLearner, true },
		"not in the set of synchronous nodes":    func(d *status.Doc) { d.Members[2].WhyNot = "not in the durability set" },
		"primary  suspended": func(d *status.Doc) {
			d.Problems = cluster.Problems{{Node: cluster.NodeName(d.Primary), Code: "postgres_suspended", Severity: cluster.SeverityCritical}}
		},
		"stopped early: it does not start\n": func(d *status.Doc) {
			d.Restart = &status.Restart{Failure: "it does not start. See pgquorum status"}
			d.Members[2].Config = &status.MemberConfig{Held: []string{"huge_pages"}}
		},
		"wal_level. Run `pgquorum restart`": func(d *status.Doc) { d.Members[2].Config = &status.MemberConfig{PendingRestart: []string{"wal_level"}} },
	} {
		d := docs()["healthy"]
		if change(&d); !strings.Contains(renderStatus(d, true), want) {
			t.Errorf("%q is not in\n%s", want, renderStatus(d, true))
		}
	}
}

// TestOtherCausesAreNotMerged: an outage is blamed on a cause only if every node has it.
func TestOtherCausesAreNotMerged(t *testing.T) {
	d := verdictDocs()["mistyped-option"]
	for i, p := range d.Problems {
		if p.Node == "pg3" {
			d.Problems[i].Detail = "FATAL: could not write lock file"
		}
	}
	got := renderStatus(d, false)
	for _, want := range []string{"none accepts clients yet", "\npg1, pg2: TROUBLE: postgres exited", "\npg3: TROUBLE: postgres exited"} {
		if !strings.Contains(got, want) || strings.Count(got, "TROUBLE") != 2 {
			t.Errorf("want %q, and two troubles, in\n%s", want, got)
		}
	}
}
