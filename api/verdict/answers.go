// SPDX-License-Identifier: Apache-2.0

package verdict

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The short answers at the top of the status: which node is the primary, how far back the backups reach, and whether
// the cluster is redundant, that is, can lose any one node. Where the answer is bad, each gives one reason.
//
// Doc.Primary is set only while a primary accepts writes. Doc.Forming says what a node waits for before it is part of a
// cluster, and Doc.Lacking which nodes are missing for a quorum. Followers are the nodes of a standby cluster, which
// copy a server at another site, the source.

// describePrimary names the primary, or says why there is none.
func describePrimary(d status.Doc) string {
	chosen := slices.IndexFunc(d.Members, func(m status.Member) bool { return m.Role == status.RolePrimary })
	switch {
	case d.Primary != "" && d.HasSeveralMachines():
		return view.WithMachine(d.Primary, d.MachineOf(d.Primary))
	case d.Primary != "":
		return d.Primary
	case d.Phase == status.PhaseFollowing:
		return "none: this standby cluster serves only reads until pgquorum promote"
	case d.Phase == status.PhaseRemoved:
		return "unknown: run pgquorum status on another node"
	case d.Phase == status.PhasePlain:
		return d.Node + ", as a plain server"
	case d.Phase == status.PhaseWaiting:
		return "none, and this node waits: " + d.Forming
	case d.Forming != "":
		return "none, the cluster is not formed yet: " + d.Forming
	case d.Lacking != "":
		cause, _, _ := strings.Cut(d.Lacking, ". ") // its finding has the rest
		return "none: " + cause
	case d.Phase == status.PhaseForming:
		return "unknown: this node is waiting to join the cluster. Run pgquorum status on another node"
	case chosen >= 0 && goesAsPlanned(d):
		return "none, until the planned change is complete"
	case chosen >= 0:
		return "none: " + d.Members[chosen].Name + " was elected, but is not accepting clients"
	}
	return "none, " + d.Phase
}

// describeBackups says how far back a restore can go.
func describeBackups(d status.Doc) string {
	const list = "`pgquorum backups` lists them"
	switch last := d.LastBackups; {
	case d.Backups != nil && d.Backups.Doing != "":
		return describeWindow(d) + "; now " + d.Backups.Doing
	case d.Backups != nil:
		return describeWindow(d)
	case last != nil && last.Since != "":
		return "last known to reach back to " + formatTime(last.Since) + "; " + list
	case slices.Contains(d.Risks, status.RiskNoBackups):
		return "none; set PGQUORUM_BACKUP to be able to go back in time"
	case d.Primary != "": // there is an archive_command
		return "none by pgquorum, because PGQUORUM_BACKUP is not set"
	}
	return "unknown without a primary; " + list
}

func describeWindow(d status.Doc) string {
	switch b := d.Backups; {
	case b.Since != "" && slices.Contains(d.Risks, status.RiskLocalBackups):
		return fmt.Sprintf("restorable to any time since %s, %d s behind, from this machine's disk only", formatTime(b.Since), b.BehindS)
	case b.Since != "":
		return fmt.Sprintf("restorable to any time since %s, %d s behind", formatTime(b.Since), b.BehindS)
	case b.Restorable == "no" && b.Last == "":
		return "nothing can be restored from the current backup folder: it has no complete base backup"
	case b.Restorable == "no":
		return "the newest commits cannot be restored"
	case b.Last != "":
		return "unknown: the bucket has not been checked lately"
	case backupsFail(d) || b.Lacking != "":
		return "unknown, see below"
	}
	return "not known yet"
}

func backupsFail(d status.Doc) bool { return slices.ContainsFunc(d.Problems, isBackupFailure) }

func isBackupFailure(p cluster.Problem) bool {
	return p.Serious() && p.Code.OfBackups()
}

// formatTime keeps the seconds, because the minute alone would be too early to restore.
func formatTime(at string) string { return fmt.Sprintf("%.19s UTC", strings.Replace(at, "T", " ", 1)) }

func describeFollowers(d status.Doc) string {
	streaming := 0
	for _, f := range d.Followers {
		if f.State == status.StateStreaming {
			streaming++
		}
	}
	return fmt.Sprintf("%d of %d nodes follow the source", streaming, len(d.Followers))
}

// nodes returns one member of each name. Of a replaced volume and its successor, it is the one that runs.
func nodes(d status.Doc) (all []status.Member) {
	for _, m := range d.Members {
		switch i := slices.IndexFunc(all, func(o status.Member) bool { return o.Name == m.Name }); {
		case i < 0:
			all = append(all, m)
		case m.Linked:
			all[i] = m
		}
	}
	return all
}

func describeRedundancy(d status.Doc) string {
	// shared says which nodes are on one machine, whose loss would take them all.
	shared := SharedMachine(d)
	switch {
	case d.Caveat != "" && shared != "":
		return "yes, but " + d.Caveat + ", and " + shared
	case d.Caveat != "":
		return "yes, but " + d.Caveat
	case d.Redundant && shared != "":
		return "yes, but " + shared
	case d.Redundant:
		return "yes"
	case d.Redundancy == "unknown":
		return WhyNotRedundant(d)
	}
	return "no, " + WhyNotRedundant(d)
}

// WhyNotRedundant finds the most telling reason why a cluster is not known to be redundant.
func WhyNotRedundant(d status.Doc) string {
	switch {
	case d.Redundancy == "unknown":
		return "unknown, see TROUBLE below"
	case d.Primary == "":
		return "there is no primary"
	case SingleNode(d):
		return "it is a cluster of one node"
	}
	return describeStandbys(d)
}

// describeStandbys says what the standbys and witnesses lack. Here data counts the standbys.
func describeStandbys(d status.Doc) string {
	streaming, data, voters := 0, 0, 0
	for _, m := range nodes(d) {
		if m.Role != status.RoleLearner {
			voters++
		}
		if m.Role == status.RoleWitness && !m.Linked {
			return "the witness " + m.Name + " is unreachable"
		}
		if m.Role != status.RolePrimary && m.Role != status.RoleWitness {
			data++
			if m.Streaming {
				streaming++
			}
		}
	}
	if streaming == data && voters == 2 {
		return "only 2 nodes vote: add a third one"
	}
	if streaming == data && d.Troubled() {
		return "see TROUBLE below"
	}
	impaired := d.Troubled() || slices.ContainsFunc(d.Members, func(m status.Member) bool { return !m.Linked })
	if d.Durability.Pending != nil && !impaired { // its standbys reconnect for that
		return "the synchronous standbys are being changed"
	}
	if streaming == data && data > 0 && !impaired {
		return "all standbys stream, but not all are ready for a failover"
	}
	return fmt.Sprintf("%d of %d standbys stream", streaming, data)
}
