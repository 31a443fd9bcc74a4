// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The status document is what `pgquorum status`, GET /status and the SQL functions show. It is computed from one View:
// the state that raft replicates (v.State, nil before the bootstrap), and the last status heard from each node. It is
// therefore this node's opinion, and needs neither Postgres nor a majority.
//
// An epoch is the term of office of one primary. The durability set (State.D.Set) is the primary with its synchronous
// standbys, of which K must acknowledge each commit; State.Pending is a change of it. The founder is the node that
// provides the first data. A witness votes without data, and a learner is a read replica without a vote.

// Status builds the document of `pgquorum status --json`.
func Status(v *view.View) status.Doc {
	d := describeCluster(v)
	d.SetProblems(reportedProblems(v))
	d.Problems.Advise(cluster.ProblemNoPrimary, v.QuorumCommand())
	return d
}

func describeCluster(v *view.View) status.Doc {
	d := status.Doc{
		Node: string(v.Name), Version: v.Version, Phase: status.PhaseForming, Forming: v.Forming,
		Decision: v.Decision, Rule: string(v.Rule), Members: members(v), Gateways: gateways(v), History: []status.Event{}, Changes: []status.Change{},
		Durability: status.Durability{Set: []string{}}, MissedRules: v.MissedRules, Name: displayName(v),
	}
	s := v.State
	if v.Removed != "" { // its copy of the cluster state is stale
		d.Phase, d.Forming = status.PhaseRemoved, v.Removed
		d.Members = slices.DeleteFunc(d.Members, func(m status.Member) bool { return m.Name != d.Node })
		return d
	}
	if s == nil { // before the bootstrap, or in a standby cluster, whose nodes follow another site without raft
		if v.Aside {
			d.Phase = status.PhaseWaiting
		}
		if v.Plain {
			d.Phase, d.Members = status.PhasePlain, []status.Member{}
		}
		d.Followers = followers(v)
		if d.Followers != nil {
			d.Phase = status.PhaseFollowing
		}
		for _, name := range v.FollowWitnesses {
			d.Witnesses = append(d.Witnesses, string(name))
		}
		return d
	}
	e := s.Epoch()
	d.Cluster, d.Phase, d.Paused = s.ClusterID, string(s.Phase), s.Paused
	d.Epoch, d.Timeline = uint64(e.Epoch), uint32(e.Timeline)
	if server := v.ServingPrimary(); server != 0 {
		d.Primary = string(s.NameOf(server))
	}
	if v.Leader != 0 {
		d.Leader = string(s.NameOf(v.Leader))
	}
	d.Lacking, d.WayOut = v.QuorumAdvice(), remedy(v)
	if v.Initializing() && d.Lacking == "" {
		d.Forming = bootstrapProgress(v)
	}
	d.Durability = durability(s, s.D)
	d.Durability.Mode = string(s.ModeInForce())
	if s.Pending != nil {
		p := durability(s, *s.Pending)
		d.Durability.Pending = &p
	}
	d.Backups, d.LastBackups, d.Risks, d.Planned = backupStatus(v), lastBackups(v), risks(v), plannedWork(v)
	d.Redundant, d.OneCopy, d.Update, d.Upgrade, d.Waits = redundant(v), v.OneCopy(), updateStatus(s), upgradeStatus(v), commitWait(v)
	d.Restore, d.Progress = restoreStatus(v), cmp.Or(upgradeProgress(v), restoreProgress(v))
	d.Redundancy, d.ReplaceCommand, d.Pasted = redundancy(v), replaceCommand(v.DeployScript, d.Members), v.Pasted
	if d.Redundant {
		d.Caveat = redundancyCaveat(v)
	}
	d.History, d.Changes, d.Refuses = history(s), allOutages(v), readOnlyReason(v)
	d.ClusterName, d.Config, d.Restart, d.Scheduled = clusterName(v), configStatus(v), restartStatus(v), scheduledStatus(v)
	if p, _ := v.PrimaryStatus(); p != nil {
		d.Switchover = p.Switchover
	}
	return d
}

// bootstrapProgress describes the progress of the bootstrap.
func bootstrapProgress(v *view.View) string {
	s := v.State
	if founder, _ := v.StatusOf(s.Founder); s.Phase == cluster.PhaseBlank && founder != nil && founder.Problems.Serious() {
		return "there is no database: initialization has failed on " + string(s.NameOf(s.Founder))
	}
	if s.Phase == cluster.PhaseBlank {
		return "the database is being prepared on " + string(s.NameOf(s.Founder))
	}
	return "the database is on " + string(s.NameOf(s.Founder)) + "; clients are accepted once a second node has cloned it"
}

// redact redacts the document for unauthenticated clients. Besides the details, it removes what names
// databases, and the gateways' addresses, which mostly are those of application hosts.
func redact(d status.Doc) status.Doc {
	d.RemoveDetails()
	for i := range d.Members {
		d.Members[i].Differs, d.Members[i].NotCopied, d.Members[i].Advice, d.Members[i].NotCompared = nil, nil, nil, ""
	}
	for i := range d.Gateways {
		d.Gateways[i].Address = ""
		for j, l := range d.Gateways[i].Limits {
			d.Gateways[i].Limits[j] = status.GatewayLimit{Code: l.Code, Summary: l.Summary}
		}
	}
	d.MissedRules = nil
	redactConfig(&d)
	return d
}

// backupClaim says whether the backups are restorable, or encrypted. since is the time from which they are, and checked
// when the repository was last examined. Zero means never.
func backupClaim(since, checked int64) string {
	switch {
	case since != 0:
		return "yes"
	case checked != 0:
		return "no"
	}
	return "unknown"
}

// backupStatus returns the primary's backup status, and the nodes that lack PGQUORUM_BACKUP.
func backupStatus(v *view.View) *status.Backups {
	p, _ := v.PrimaryStatus()
	if p == nil || !p.Serving {
		return nil
	}
	b := archiveStatus(cmp.Or(p.Archive, &cluster.Archive{}))
	var lacking []string
	known := false
	for i := range v.State.Members {
		m := &v.State.Members[i]
		s, _ := v.StatusOf(m.Inc)
		switch {
		case s == nil || m.Witness:
		case s.Archive == nil:
			lacking = append(lacking, string(m.Name))
		default:
			known = true
			if s.Archive.Doing != "" {
				b.Doing = string(m.Name) + ": " + s.Archive.Doing
			}
		}
	}
	if !known {
		return nil
	}
	if len(lacking) > 0 {
		b.Lacking = "PGQUORUM_BACKUP is missing on " + strings.Join(lacking, ", ") + ": no backups are taken while such a node is the primary"
	}
	if a := p.Archive; a != nil && a.Asked > 0 {
		b.Requests = &status.BackupRequests{Asked: a.Asked, Answered: a.Answered, Failure: a.Failure, Blocked: a.Blocked}
	}
	return b
}

func archiveStatus(a *cluster.Archive) *status.Backups {
	b := &status.Backups{
		BehindS: a.AgeS, Since: formatTime(a.Since * 1000), Tried: formatTime(a.Tried * 1000), TriedS: a.TriedS,
		Restorable: backupClaim(a.Since, a.Checked), Encrypted: backupClaim(a.Encrypted, a.Checked),
		EncryptedSince: formatTime(a.Encrypted * 1000), Checked: formatTime(a.Checked * 1000),
	}
	if a.Sent != 0 {
		b.ArchivedLSN = a.Sent.String()
	}
	if a.Last != nil {
		b.Last, b.By, b.Bytes = formatTime(a.Last.At*1000), string(a.Last.Node), a.Last.Bytes
	}
	return b
}

// lastBackups returns what was last heard of the backups from a primary that no longer serves, or nil.
func lastBackups(v *view.View) *status.Backups {
	s, _ := v.StatusOf(v.State.Primary())
	if p := v.Peer(v.State.Primary()); p != nil {
		s = p.Status // however old
	}
	if v.ServingPrimary() != 0 || s == nil || s.Archive == nil || s.Archive.Last == nil {
		return nil
	}
	return archiveStatus(s.Archive)
}

// remedy returns what the operator can do when the cluster waits for a command, or "".
func remedy(v *view.View) string {
	if v.State == nil || !v.State.Paused || v.State.Phase == cluster.PhaseElecting || v.State.Phase == cluster.PhaseBlank || v.ServingPrimary() != 0 ||
		v.QuorumAdvice() != "" { // no command could succeed
		return ""
	}
	return "automatic failover is paused, and the primary " + string(v.State.NameOf(v.State.Primary())) +
		" is down. If it will not come back, or its machine was rebooted: " +
		cluster.PauseRemedy
}

func durability(s *cluster.State, d cluster.Durability) status.Durability {
	out := status.Durability{Mode: string(d.Mode), K: d.K, Set: []string{}}
	for _, inc := range d.Set {
		out.Set = append(out.Set, string(s.NameOf(inc)))
	}
	slices.Sort(out.Set)
	return out
}

// upgradeProgress says how far a major upgrade is, or returns "" if none is under way (PROTOCOL 20).
func upgradeProgress(v *view.View) string {
	s := v.State
	p, _ := v.PrimaryStatus()
	stopped := s.Phase == cluster.PhaseElecting && s.Election.Cause == cluster.CauseUpgrade
	switch {
	// The only data node of a cluster upgrades a copy of its data, so a restart does no harm there.
	case stopped && s.UpgradesCopy():
		return "the database is stopped for it. A restart of the node would end it"
	case stopped:
		return "the database is stopped for it. Do not restart the nodes"
	case p != nil:
		return p.Upgrading
	}
	return ""
}

// restoreProgress is upgradeProgress for a restore (PROTOCOL 25).
func restoreProgress(v *view.View) string {
	if p, _ := v.PrimaryStatus(); p != nil {
		return p.Restoring
	}
	return ""
}

// upgradeStatus describes a major upgrade in progress, or which node keeps the rollback copy. Otherwise it returns "".
func upgradeStatus(v *view.View) string {
	switch s, progress := v.State, upgradeProgress(v); {
	case progress != "":
		return "under way: " + progress
	// WayBack names the old data that one node, the keeper, has since the last upgrade or restore.
	case s.WayBack != nil && s.WayBack.Op() == cluster.OpUpgrade:
		return cmp.Or(v.RollbackDefect(), fmt.Sprintf("%s keeps a rollback copy from before Postgres %d: `pgquorum upgrade --finish` deletes it%s, and `--undo` rolls back to it",
			s.NameOf(s.WayBack.Keeper), s.WayBack.Major, finishCondition(v)))
	}
	return ""
}

// restoreStatus is upgradeStatus for a restore.
func restoreStatus(v *view.View) string {
	switch progress := restoreProgress(v); {
	case progress != "":
		return "under way: " + progress
	case v.State.WayBack.Op() == cluster.OpRestore:
		return cmp.Or(v.RollbackDefect(), fmt.Sprintf("%s keeps the data from before the restore to %s: `pgquorum restore --finish` deletes it%s, and `--undo` goes back to it",
			v.State.NameOf(v.State.WayBack.Keeper), v.State.WayBack.RestoredTo, finishCondition(v)))
	}
	return ""
}

func finishCondition(v *view.View) string {
	if v.AwaitsSecondCopy() {
		return " once a second node has the new data"
	}
	return ""
}

// updateStatus lists the nodes whose older version holds back the cluster's level, or returns "". The level is the
// version of the rules for applying raft entries, and rises only once every member knows the next one (PROTOCOL 2.5.b).
func updateStatus(s *cluster.State) string {
	newest := s.Level
	for _, m := range s.Members {
		newest = max(newest, m.Level)
	}
	var older []string
	for _, m := range s.OutdatedMembers(newest) {
		older = append(older, fmt.Sprintf("%s runs %s", m.Name, cmp.Or(m.Version, "an older version")))
	}
	if len(older) == 0 {
		return ""
	}
	slices.Sort(older)
	return "not finished: " + strings.Join(older, ", ")
}

func history(s *cluster.State) []status.Event {
	out := make([]status.Event, 0, len(s.History))
	for _, h := range s.History {
		e := status.Event{Index: h.Index, Epoch: uint64(h.Epoch), What: h.What, Rule: string(h.Rule), Detail: s.ReportedDetail(h), At: formatTime(h.At), Reports: h.Reports}
		for _, t := range h.Timings {
			e.Timings = append(e.Timings, status.Timing{Name: t.Name, MS: t.MS})
		}
		out = append(out, e)
	}
	return out
}

// primaryChanges lists the past and present primaries.
func primaryChanges(v *view.View) []status.Change {
	s := v.State
	out := make([]status.Change, 0, len(s.Epochs))
	for i, e := range s.Epochs {
		c := status.Change{Epoch: uint64(e.Epoch), Primary: v.Label(e.Primary), Down: formatTime(e.Down), Served: formatTime(e.Served), MayLack: e.Lossy}
		c.Machine = v.Machines[e.Primary]
		if i > 0 {
			before := s.Epochs[i-1].Primary
			c.Before, c.Why = v.Label(before), s.WhyElected(e.Epoch, e.Cause, v.NameOf(before))
			cause := s.ReportedCause(e.Epoch, e.Cause)
			c.Cause = string(cause)
			// A Lossy epoch may lack acknowledged commits. That is intended only in a restore or a rollback.
			wentBack := e.Cause == cluster.CauseRestore || e.Cause.Undoes()
			c.Planned = wentBack || (planned(cause) && !e.Lossy)
		}
		if e.Down > 0 && e.Served != 0 {
			ms := max(0, e.Served-e.Down)
			c.OutageMS = &ms
		}
		out = append(out, c)
	}
	return out
}

// allOutages lists each change of primary, followed by the interruptions of its epoch: outages after which the same
// primary served again.
func allOutages(v *view.View) []status.Change {
	changes := primaryChanges(v)
	out := make([]status.Change, 0, len(changes))
	for n, e := range v.State.Epochs {
		out = append(out, changes[n])
		for _, i := range v.State.Interruptions {
			if i.Epoch != e.Epoch {
				continue
			}
			name := v.Label(e.Primary)
			c := status.Change{Epoch: uint64(e.Epoch), Primary: name, Before: name, Why: i.Cause.Describe(v.NameOf(e.Primary)), Down: formatTime(i.Down), Served: formatTime(i.Served)}
			c.Machine = changes[n].Machine
			if !i.Cause.IsOutage() {
				c.Before = ""
			}
			if i.Down > 0 {
				c.OutageMS = new(i.Served - i.Down)
			}
			out = append(out, c)
		}
	}
	return out
}

// formatTime formats a Unix time in milliseconds.
func formatTime(ms int64) string {
	if ms <= 0 {
		return ""
	}
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z")
}

// shortOfSpace reports whether a node would refuse writes as the primary, or is about to stop for lack of disk space
// (PROTOCOL 12.14).
func shortOfSpace(v *view.View, inc cluster.Incarnation) bool {
	s, _ := v.StatusOf(inc)
	return s != nil && (s.Disk.Short != "" || s.Room >= cluster.PressureReadOnly)
}

func redundant(v *view.View) bool { return redundancy(v) == "yes" }

// redundancy says whether any one node can be lost: yes, no or unknown. It is unknown if a node's checks of its
// Postgres have had no result for too long, because its good report may then be out of date.
func redundancy(v *view.View) string {
	if !reportedRedundant(v) {
		return "no"
	}
	for _, inc := range v.State.D.Set {
		if s, _ := v.StatusOf(inc); s == nil || s.Stale != (cluster.StaleChecks{}) {
			return "unknown"
		}
	}
	return "yes"
}

// redundancyCaveat says what the loss of a node would cost a redundant cluster, or returns "".
func redundancyCaveat(v *view.View) string {
	s := v.State
	var all []string
	if s.Paused {
		all = append(all, "a failed primary is not replaced while failover is paused")
	}
	if s.Async() {
		all = append(all, "a failover may lose the last commits (async)")
	} else if standbysLeft := len(s.D.Set) - 2; standbysLeft < s.D.K {
		all = append(all, pairCaveat(v))
	}
	return strings.Join(all, ", and ")
}

// pairCaveat says what the loss of one of two data nodes costs. It is the raft leader's PGQUORUM_DEGRADE that counts.
func pairCaveat(v *view.View) string {
	const stops = "writes stop if a data node fails, until it is back"
	leader, _ := v.StatusOf(v.Leader)
	switch {
	case v.State.Paused:
		return stops
	case leader == nil || leader.Degrade == nil:
		return stops + " or PGQUORUM_DEGRADE, if set, has passed"
	case *leader.Degrade == cluster.DegradeNever:
		return stops
	case *leader.Degrade == cluster.DegradeAuto:
		return "commits are on one node after a data node fails, until it is back"
	}
	return fmt.Sprintf("writes stop for %s if a data node fails, and are then on one node until it is back", *leader.Degrade)
}

// reportedRedundant reports whether any one node can be lost, by what the nodes last found. That needs three voters;
// every data node voting, streaming, undamaged, eligible, able to restart, with enough disk space and in the durability set; no
// change of these in progress; and no node waiting to join.
func reportedRedundant(v *view.View) bool {
	s := v.State
	if v.ServingPrimary() == 0 || s.Phase != cluster.PhasePromoted || s.Pending != nil || !s.VotersConfirmed() || len(s.Voters()) < 3 || len(s.D.Set) < 2 {
		return false
	}
	if slices.ContainsFunc(s.D.Set, func(inc cluster.Incarnation) bool { return shortOfSpace(v, inc) }) {
		return false
	}
	for i := range s.Members {
		m := &s.Members[i]
		reported, _ := v.StatusOf(m.Inc)
		if m.Witness && reported == nil {
			return false
		}
		if m.Witness || m.Learner {
			continue
		}
		if reported.Damaged() || blocksReplication(reported) || cannotRestart(reported) || !s.IsVoter(m.Inc) || !slices.Contains(s.D.Set, m.Inc) || (m.Inc != s.Primary() && !v.Streaming(m.Inc)) {
			return false
		}
	}
	// A node that is connected but not a member waits to join.
	return !slices.ContainsFunc(v.Peers, func(p view.Peer) bool { return p.Linked && s.Member(p.Inc) == nil })
}

// blocksReplication reports whether other nodes could not stream from a node, or a rewind or clone with it could fail.
func blocksReplication(s *cluster.Status) bool {
	return s != nil && (s.Barred || len(s.Problems.With(cluster.ProblemFileAccess)) > 0)
}
