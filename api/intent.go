// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Not all that looks wrong is a failure. The status tells two things apart from problems, so that they alarm nobody:
// risks, which the user has chosen, such as having no backups, and planned work, such as a switchover, during which the
// cluster briefly lacks a primary or its standbys. Planned work that overruns its time counts as a failure again.
//
// An epoch is the term of office of one primary. Its record has the Cause of its election, the time at which the
// previous primary went Down, and the time at which this one first Served.

// displayName is what the user calls the cluster, or "".
func displayName(v *view.View) string {
	setting := ""
	if v.State != nil {
		setting = clusterName(v)
	}
	return cmp.Or(v.ClusterName, setting, v.Project)
}

// risks lists what the user has chosen to do without, as far as the reachable data nodes tell.
func risks(v *view.View) (all []string) {
	var heard []*cluster.Status
	for _, m := range v.State.Members {
		if s, _ := v.StatusOf(m.Inc); s != nil && !m.Witness {
			heard = append(heard, s)
		}
	}
	// Archive is the report of pgquorum's own backups, and Archived that of the user's archive_command. A node that
	// should have backups and lacks them has a problem, which is no chosen risk.
	archives := func(s *cluster.Status) bool { return s.Archive != nil || s.Archived != nil || s.BackupsExpected }
	if len(heard) > 0 && !slices.ContainsFunc(heard, archives) {
		all = append(all, status.RiskNoBackups)
	}
	// Without data checksums, the search for damaged pages can check only their headers.
	if slices.ContainsFunc(heard, func(s *cluster.Status) bool { return s.Scrub.HeadersOnly }) {
		all = append(all, status.RiskNoChecksums)
	}
	if !onOneMachine(v) {
		return all
	}
	all = append(all, status.RiskOneMachine)
	if p, _ := v.PrimaryStatus(); p != nil && p.Archive != nil && p.Archive.OnDisk {
		all = append(all, status.RiskLocalBackups)
	}
	return all
}

// onOneMachine reports whether all nodes with data are known to run on one kernel. Nothing is known of a node without a link.
func onOneMachine(v *view.View) bool {
	machineOf := map[cluster.Incarnation]string{v.Self: v.Kernel}
	for _, p := range v.Peers {
		machineOf[p.Inc] = p.Kernel
	}
	var machines []string
	for _, m := range v.State.Members {
		if !m.Witness {
			machines = append(machines, machineOf[m.Inc])
		}
	}
	machines = slices.Compact(machines)
	return len(machines) == 1 && machines[0] != ""
}

// plannedPatience is how long the outage of a planned change, and then the standbys' return, count as part of it.
const plannedPatience = time.Minute

// planned excludes a failover on command, which answers a failure.
func planned(c cluster.Cause) bool { return c.ByOperator() && c != cluster.CauseOperator }

// plannedWork names the planned work that is under way, or returns "". A failure in the middle of it ends that.
func plannedWork(v *view.View) string {
	p, _ := v.PrimaryStatus()
	change := plannedChange(v)
	handsOver := p != nil && p.Switchover != ""
	switch {
	case v.ServingPrimary() == 0 && change == "" && !handsOver:
		return ""
	case p != nil && p.Restoring != "":
		return string(cluster.CauseRestore)
	case p != nil && p.Upgrading != "":
		return string(cluster.CauseUpgrade)
	case v.State.Restarting():
		return string(cluster.OpRestart)
	case handsOver:
		return string(cluster.CauseSwitchover)
	}
	return string(change)
}

// plannedChange returns the cause of a planned change of primary, from its election until the standbys are back.
func plannedChange(v *view.View) cluster.Cause {
	s, e := v.State, v.Epoch()
	if s.Phase == cluster.PhaseElecting {
		e = cluster.EpochRecord{Epoch: s.Election.Epoch, Cause: s.Election.Cause, Down: s.Election.Down}
	}
	cause := s.ReportedCause(e.Epoch, e.Cause)
	ongoing := v.Time.Sub(time.UnixMilli(max(e.Down, e.Served))) < plannedPatience
	if e.Served == 0 { // the outage lasts
		ongoing = ongoing || (cause == cluster.CauseUpgrade && s.Phase == cluster.PhaseElecting) // its steps have their own limits
	} else {
		// The primary serves, and the work lasts until the cluster is redundant again, which needs three voters. After
		// an upgrade or a restore the standbys clone the data, which may take any time.
		clonesNewData := cause != cluster.CauseSwitchover && slices.ContainsFunc(s.Members, func(m cluster.Member) bool {
			has, _ := v.StatusOf(m.Inc)
			return has != nil && has.Holds == cluster.HoldsSuperseded
		})
		ongoing = (ongoing || clonesNewData) && v.ServingPrimary() != 0 && len(s.Voters()) > 2 && !redundant(v)
	}
	if !planned(cause) || !ongoing {
		return ""
	}
	return cause
}
