// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The problems of single nodes, for the status and the metrics. Each node sends those that it has found itself with its
// status. This file adds what follows from the other fields of a status, such as the age of the backups, or from
// comparing nodes, such as a wrong clock. Status.Stale marks the checks of a node that have had no result for too long.

// reportedProblems collects the problems in the statuses of all nodes that this one hears.
func reportedProblems(v *view.View) (all cluster.Problems) {
	add := func(name cluster.NodeName, inc cluster.Incarnation) {
		s, _ := v.StatusOf(inc)
		if s == nil {
			return
		}
		l := nodeProblems(s, v.Time)
		if len(v.Gateways) > 0 { // one has returned since that node last looked
			l = slices.DeleteFunc(l, func(p cluster.Problem) bool { return p.Code == cluster.ProblemGatewayAway })
		}
		l.Add(cluster.ProblemClock, cluster.SeverityError, wrongClock(v, inc), "Synchronize the machines' clocks with NTP: now() and a restore to a time depend on them")
		if inc == v.ServingPrimary() {
			l = append(l, backupProblems(s, v.Time)...)
		}
		for _, p := range l {
			p.Node = name
			all = append(all, p)
		}
	}
	add(v.Name, v.Self)
	// A fresh status counts without a link in both directions. A primary behind a firewall that closes its raft port still
	// sends it, and keeps its lease. Only that node knows that the gateways cannot reach it.
	for _, p := range v.Peers {
		if p.Inc != 0 && v.Removed == "" {
			add(p.Name, p.Inc)
		}
	}
	for _, f := range v.Followers {
		if f.Failure != "" {
			p := cluster.NewProblem(cluster.ProblemFollowFailing, cluster.SeverityError, f.Failure, "")
			p.Node = f.Name
			all = append(all, p)
		}
	}
	return all
}

func nodeProblems(s *cluster.Status, now time.Time) cluster.Problems {
	l := slices.Clone(s.Problems)
	if s.Disk.Short != "" {
		l.Add("disk_short", cluster.SeverityError, "disk space is short: "+s.Disk.Short, "")
	}
	if at := time.UnixMilli(s.Scrub.Repaired); s.Scrub.Repaired != 0 && now.Sub(at) < cluster.RecurrenceWindow && !s.Damaged() {
		l.Add("data_repaired", cluster.SeverityWarning, "a clone replaced its damaged data on "+at.UTC().Format("2006-01-02 15:04 UTC"), "Check its disk and memory")
	}
	const remedy = "see this node's log, and check its disk and its load"
	if s.Stale.Poll {
		l.Add("replication_unknown", cluster.SeverityError, "its Postgres cannot be queried, so the state of its replication is unknown", remedy)
	}
	if s.Stale.Config {
		l.Add("config_unknown", cluster.SeverityError, "the check of its configuration hangs or keeps failing, so its settings and rules are unknown", remedy)
	}
	if s.Stale.Files {
		l.Add("files_unknown", cluster.SeverityError, "the check of its data directory does not finish, so it is unknown whether a rewind or clone would work", remedy)
	}
	return l
}

// The limits of the Prometheus alerts for backups.
const (
	maxWALAge  = 5 * time.Minute
	maxBaseAge = 36 * time.Hour
)

// baseAgeLimit returns the age at which the newest base backup is overdue.
func baseAgeLimit(a *cluster.Archive) time.Duration {
	return max(maxBaseAge, time.Duration(a.MaxAgeS)*time.Second)
}

// backupProblems judges the age of the backups, which the primary knows.
func backupProblems(primary *cluster.Status, now time.Time) (l cluster.Problems) {
	const remedy = "`pgquorum backup --wait` takes a backup, or reports why it cannot"
	a := primary.Archive
	if a == nil {
		return nil
	}
	failing := primary.Problems.OfBackups().Serious()
	if age := time.Duration(a.AgeS) * time.Second; age >= maxWALAge || (failing && age >= time.Minute) {
		l.Add(cluster.ProblemBackupBehind, cluster.SeverityError, "WAL is not being archived", remedy)
	}
	// A trial is a restore test.
	if a.TrialOverdue {
		l = append(l, cluster.Problem{
			Code: cluster.ProblemBackupUntested, Severity: cluster.SeverityError,
			Summary: "the last restore test failed, or is overdue", Detail: a.TrialSkipped, Remedy: remedy,
		})
	}
	switch limit := baseAgeLimit(a); {
	case a.Last == nil && a.Checked == 0 && !failing:
		// A new primary is still reading the bucket.
	case a.Last == nil:
		l.Add(cluster.ProblemBackupNone, cluster.SeverityWarning, "no base backup is known yet", remedy)
	case now.Sub(time.Unix(a.Last.At, 0)) > limit:
		l.Add(cluster.ProblemBackupOld, cluster.SeverityError, fmt.Sprintf("the last base backup is more than %.0f hours old", limit.Hours()), remedy)
	}
	// The backup process may report the same, with its cause.
	return slices.DeleteFunc(l, func(p cluster.Problem) bool { return len(primary.Problems.With(p.Code)) > 0 })
}

// emitProblems emits one series for each kind of problem that this node has, or sees in the cluster as a whole.
func emitProblems(v *view.View, emit func(float64, ...string)) {
	seen, scopes := map[cluster.ProblemCode]bool{}, map[cluster.NodeName]string{v.Name: "node", "": "cluster"}
	for _, p := range Status(v).Problems {
		if scope := scopes[p.Node]; scope != "" && !seen[p.Code] {
			seen[p.Code] = true
			emit(1, string(p.Code), string(p.Severity), scope)
		}
	}
}
