// SPDX-License-Identifier: Apache-2.0

package agent

// Backups are made by a separate process on each node (package backup), so that their load cannot delay a lease. Those
// processes cannot talk to each other, or to raft. The agent does that for them: it publishes the local one's reports in
// the node's status, which reaches the others, and proposes what they need in the replicated state (PROTOCOL 19).
//
// This file also takes `pgquorum backup`, and warns of backup settings that are missing or have no effect.

import (
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// BackupSettings is what a node finds at its start.
type BackupSettings struct {
	Lost    bool // this volume has run with PGQUORUM_BACKUP, which is now neither set nor off
	Restore bool // PGQUORUM_RESTORE is set
	OnDisk  bool // PGQUORUM_BACKUP is a directory on a disk of this machine

	OrderRefused bool // the order of PGQUORUM_RESTORE_ONCE is pending, although the cluster has data
}

func (BackupSettings) event() {}

// ArchivedSeen reports the state of the archive of the user's archive_command. The machine only publishes it
// (PROTOCOL 12.13).
type ArchivedSeen struct {
	Archived   *cluster.Archived // nil: archive_mode is off
	Incomplete string            // why the archive lacks WAL
}

func (ArchivedSeen) event() {}

type backupHost interface {
	effects
	serves() bool
	Status() cluster.Status
}

// backupJob is the agent's part in backups and restores.
type backupJob struct {
	*core
	host backupHost

	BackupSettings
	// asked is how often an operator has asked this node for a base backup. The backup process starts one when it rises.
	asked int

	// Of `pgquorum backup --take-over`, with which backups continue in a new folder, because the old one may belong to
	// another cluster (PROTOCOL 19.13).
	takeover *pendingRequest     // waits until raft has applied move; nil: none
	move     cluster.MoveArchive // means something only while takeover is set

	// Since PID 1 started. These show whether PGQUORUM_RESTORE has had an effect.
	founded  bool // this node was a member before the cluster had data
	madeData bool // and has initialised it

	archive    cluster.Archive // the last report of the backup process
	walArchive ArchivedSeen    // the last report on the user's archive_command
}

// handle has the primary request a base backup.
func (j *backupJob) handle(from cluster.Incarnation, r cluster.Request) {
	switch {
	case !j.opt.Archive:
		j.host.refuse(from, r, "PGQUORUM_BACKUP is not set on "+string(j.opt.Name)+", or is off")
	case !j.host.serves():
		if !j.host.forwardToPrimary(from, r) {
			j.host.refuse(from, r, msgNoPrimary)
		}
	case r.TakeOver:
		j.beginTakeover(from, r)
	case j.archive.AllProblems().Serious(): // no reason to refuse: the backup may be the remedy
		j.beginBackup(from, r, "a base backup begins", ". It may fail, because there is TROUBLE: "+j.archive.AllProblems().Trouble().String())
	default:
		j.beginBackup(from, r, "a base backup begins", "")
	}
}

// beginTakeover chooses the new folder for the backups. takeoverStep proposes it, and answers.
func (j *backupJob) beginTakeover(from cluster.Incarnation, r cluster.Request) {
	if j.takeover != nil {
		j.host.refuse(from, r, "another takeover is in progress")
		return
	}
	// Doubt means that the backup process suspects another cluster of writing to the same folder.
	if !j.archive.Doubt {
		j.host.refuse(from, r, "the primary has found no sign of another cluster in its backups, "+
			"so there is nothing to take over: omit --take-over")
		return
	}
	j.takeover = &pendingRequest{Request: r, from: from, began: j.now}
	// The id of a boot is random, so a cluster and its copy choose different folders.
	to := fmt.Sprintf("%08x", uint32(j.opt.Boot.ID+j.applied))
	j.move = cluster.MoveArchive{Epoch: j.epoch(), From: j.st.ArchiveFolder, To: to}
}

// beginBackup asks the backup process for a base backup, and answers the operator without waiting for it.
func (j *backupJob) beginBackup(from cluster.Incarnation, r cluster.Request, what, warning string) {
	j.asked++
	s := j.host.Status() // before the answer: a waiting client reads the request number from it
	j.host.send(from, cluster.Envelope{Status: &s})
	j.host.answer(from, r.ID, done(what+", and nothing is saved yet. "+
		"To wait until a backup is complete, use pgquorum backup --wait"+warning))
}

// step notes this node's part in the founding of the cluster, and proposes what the backups need.
func (j *backupJob) step() {
	if j.st.Phase == cluster.PhaseBlank && j.st.Member(j.opt.Self) != nil {
		j.founded = true
		j.madeData = j.madeData || j.tasks.inForeground(TaskInit)
	}
	j.proposeArchiveClaim()
	j.takeoverStep()
}

// proposeArchiveClaim proposes the random token that the primary's backup process wants to store with the backups. It
// stores it only once raft has it. A cluster that was started from a copy of the volumes then finds a token that it does
// not know, and leaves those backups alone (PROTOCOL 19.12).
func (j *backupJob) proposeArchiveClaim() {
	c := j.archive.Claim
	if c.Token == "" || j.st.Level < cluster.LevelClaims {
		return
	}
	if c.Epoch == j.epoch() && j.host.serves() && !j.st.HasClaim(c.Token) {
		j.host.propose("claim", cluster.Command{ClaimArchive: &c})
	}
}

// takeoverStep proposes the new folder until it is in the replicated state, and then begins a base backup there.
func (j *backupJob) takeoverStep() {
	request := j.takeover
	if request == nil {
		return
	}
	switch {
	case j.st.ArchiveFolder == j.move.To:
		j.takeover = nil
		j.host.logInfo("backups continue in a new folder, at an operator's request; the old folder is left unchanged")
		j.beginBackup(request.from, request.Request,
			"backups continue in a new folder, and the old one is left unchanged. A base backup begins", "")
	case j.now > request.began+requestTimeout:
		j.takeover = nil
		j.host.answer(request.from, request.ID,
			unknown("no majority of the nodes has confirmed the takeover; it may still happen: see pgquorum status"))
	default:
		j.host.propose("takeover", cluster.Command{MoveArchive: new(j.move)})
	}
}

// addStatus adds what concerns backups and restores to a status.
func (j *backupJob) addStatus(s *cluster.Status) {
	if j.restoreIgnored() {
		s.Advice = append(s.Advice, "PGQUORUM_RESTORE has no effect on this node, because the cluster already had data. "+
			"If you expected a restore now, this is the old data: move the volumes of all nodes aside, and start again. "+
			"If it was done earlier, remove the setting")
	}
	if !j.opt.Archive {
		s.BackupsExpected = j.whyMissing() != ""
		return
	}
	s.BackupsExpected = true

	a := j.archive
	a.Inquiry = nil                  // it is for this node's PID 1
	a.Claim = cluster.ClaimArchive{} // likewise
	a.Problems = nil                 // peers get them as the node's
	a.Asked = j.asked
	a.OnDisk = j.OnDisk
	s.Archive = &a
	if a.TrialSkipped != "" && !a.TrialOverdue { // an overdue test is reported as a problem instead
		s.Advice = append(s.Advice,
			"the restore test was skipped: "+a.TrialSkipped+". It is tried again after the next base backup")
	}
}

// addProblems adds the problems of the backups, and of the user's archive_command.
func (j *backupJob) addProblems(l *cluster.Problems) {
	*l = append(*l, j.archive.AllProblems()...)
	if j.OrderRefused && j.st != nil && j.isPrimary() {
		l.Add("restore_refused", cluster.SeverityError,
			"init --restore has restored nothing, because the volumes already had data, which is unchanged",
			"To restore, move the volumes of all nodes aside. To keep the data, repeat init with --restore off")
	}
	l.Add("archive_incomplete", cluster.SeverityError, j.walArchive.Incomplete, "")
	if !j.opt.Archive {
		l.Add(cluster.ProblemBackupUnset, cluster.SeverityError, j.whyMissing(),
			"Set it and restart this node. To do without backups, set PGQUORUM_BACKUP=off on all nodes")
	}
}

// whyMissing returns the problem of a node without PGQUORUM_BACKUP that should have it (PROTOCOL 19.15).
func (j *backupJob) whyMissing() string {
	switch {
	case j.st != nil && j.isPrimary() && slices.ContainsFunc(j.peers, j.makesBackups):
		return "backups: none are taken, because the primary has no PGQUORUM_BACKUP, although other nodes have it"
	case j.Lost:
		return "backups: PGQUORUM_BACKUP was set on this node and is missing now, so none are taken while it is the primary"
	}
	return ""
}

// makesBackups reports whether a peer is a reachable member that has PGQUORUM_BACKUP.
func (j *backupJob) makesBackups(p *peer) bool {
	return j.present(p) && p.status.Archive != nil && j.st.Member(p.inc) != nil
}

// restoreIgnored reports whether the status has to say that PGQUORUM_RESTORE is set, but has not brought the cluster's
// data. A restore takes place only in the founder's first initialisation.
func (j *backupJob) restoreIgnored() bool {
	if !j.Restore || j.st == nil || j.st.Phase == cluster.PhaseBlank {
		return false
	}
	if j.opt.RestoreIgnored != "" { // the status says so already
		return false
	}
	cameLater := !j.founded
	adoptedOldData := j.st.Founder == j.opt.Self && !j.madeData
	return cameLater || adoptedOldData
}

// archivedUpTo is the LSN before which the backups have all WAL, or zero if unknown. The primary knows it
// (PROTOCOL 19.1).
func (j *backupJob) archivedUpTo() cluster.LSN {
	if j.isPrimary() {
		return j.archive.Until
	}
	primary := j.peers.get(j.st.Primary())
	if !j.present(primary) || !j.otherServes() || primary.status.Archive == nil {
		return 0
	}
	return primary.status.Archive.Until
}

// backupStage changes whenever one node's step in a base backup lets another take the next. The loop then wakes the
// backup process, which would otherwise notice that only later. Each number is the highest that any node reports.
type backupStage struct {
	asked    int         // by operators, of this node
	assigned int64       // the last base backup that the primary has requested of a node
	finished int64       // the last one that a node has completed or abandoned
	awaited  cluster.LSN // a base backup needs the WAL before this in the archive; zero: none does
	written  bool        // a poll has shown that this node has that WAL
	archived bool        // it has been sent
}

func (j *backupJob) stage() backupStage {
	s := backupStage{asked: j.asked}
	var sent cluster.LSN
	add := func(a *cluster.Archive) {
		s.assigned = max(s.assigned, a.Order)
		s.finished = max(s.finished, a.Made)
		s.awaited = max(s.awaited, a.Awaits)
		sent = max(sent, a.Sent)
	}
	add(&j.archive)
	for _, p := range j.peers {
		if j.present(p) && p.status.Archive != nil {
			add(p.status.Archive)
		}
	}
	s.written = s.awaited != 0 && j.pg.Position.LSN >= s.awaited
	s.archived = s.awaited != 0 && sent >= s.awaited
	return s
}

// awaitsPoll reports whether the primary's own base backup has ended after the last poll. Its last WAL is archived only once
// a poll has shown it.
func (j *backupJob) awaitsPoll() bool {
	return j.archive.Awaits > j.pg.Position.LSN && j.st != nil && j.host.serves()
}
