// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"strings"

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
	Archived *cluster.Archived // nil: archive_mode is off
	Trouble  string
}

func (ArchivedSeen) event() {}

// backupState is the agent's part in backups and restores (PROTOCOL 19).
type backupState struct {
	BackupSettings
	asked int // how often an operator has asked for a base backup

	takeover *pendingRequest
	move     cluster.MoveArchive // what that request proposes

	founded  bool // this node was a member before the cluster had data
	madeData bool // and has initialised it

	archive    cluster.Archive // the last report of the backup process
	walArchive ArchivedSeen    // the last report on the user's archive_command
}

// handleBackup has the primary request a base backup.
func (m *Machine) handleBackup(from cluster.Incarnation, r cluster.Request) {
	switch {
	case !m.opt.Archive:
		m.refuse(from, r, "PGQUORUM_BACKUP is not set on "+string(m.opt.Name)+", or is off")
	case r.TakeOver && m.st.Level < cluster.LevelClaims:
		m.refuse(from, r, "some nodes run an older version, which does not support --take-over: update them first")
	case !m.serves() && m.forwardToPrimary(from, r):
	case !m.serves():
		m.refuse(from, r, msgNoPrimary)
	case !r.TakeOver && m.backups.archive.Trouble != "": // no reason to refuse: the backup may be the remedy
		m.beginBackup(from, r, "a base backup begins", ". It may fail, because there is TROUBLE: "+m.backups.archive.Trouble)
	case !r.TakeOver:
		m.beginBackup(from, r, "a base backup begins", "")
	case m.backups.takeover != nil:
		m.refuse(from, r, "another takeover is in progress")
	case !m.backups.archive.Doubt:
		m.refuse(from, r, "the primary has found no sign of another cluster in its backups, so there is nothing to take over: omit --take-over")
	default:
		m.backups.takeover = &pendingRequest{Request: r, from: from, began: m.now}
		// The id of a boot is random, so a cluster and its copy choose different folders.
		to := fmt.Sprintf("%08x", uint32(m.opt.Boot.ID+m.applied))
		m.backups.move = cluster.MoveArchive{Epoch: m.epoch(), From: m.st.ArchiveFolder, To: to}
	}
}

func (m *Machine) beginBackup(from cluster.Incarnation, r cluster.Request, what, warning string) {
	m.backups.asked++
	s := m.Status() // before the answer: a waiting client reads the request number from it
	m.send(from, cluster.Envelope{Status: &s})
	m.answer(from, r.ID, done(what+", and nothing is saved yet. To wait until a backup is complete, use pgquorum backup --wait"+warning))
}

// backupStep proposes what the backups need in the replicated state.
func (m *Machine) backupStep() {
	b := &m.backups
	if m.st.Phase == cluster.PhaseBlank && m.st.Member(m.opt.Self) != nil {
		b.founded, b.madeData = true, b.madeData || m.tasks.inForeground(TaskInit)
	}
	if c := m.backups.archive.Claim; c.Token != "" && m.st.Level >= cluster.LevelClaims && c.Epoch == m.epoch() && m.serves() && !m.st.HasClaim(c.Token) {
		m.propose("claim", cluster.Command{ClaimArchive: &c})
	}
	switch o := b.takeover; {
	case o == nil:
	case m.st.ArchiveFolder == b.move.To:
		b.takeover = nil
		m.logInfo("backups continue in a new folder, at an operator's request; the old folder is left unchanged")
		m.beginBackup(o.from, o.Request, "backups continue in a new folder, and the old one is left unchanged. A base backup begins", "")
	case m.now > o.began+requestTimeout:
		b.takeover = nil
		m.answer(o.from, o.ID, unknown("no majority of the nodes has confirmed the takeover; it may still happen: see pgquorum status"))
	default:
		m.propose("takeover", cluster.Command{MoveArchive: new(b.move)})
	}
}

// addBackupStatus adds what concerns backups, restores and the copies for an upgrade to a status.
func (m *Machine) addBackupStatus(s *cluster.Status) {
	m.addUpgradeCopyStatus(s)
	if m.restoreIgnored() {
		s.Advice = append(s.Advice, "PGQUORUM_RESTORE has no effect on this node, because the cluster already had data. If you expected a restore now, "+
			"this is the old data: start over with new volumes for all nodes. If it was done earlier, remove the setting")
	}
	if m.opt.Archive {
		a := m.backups.archive
		a.Inquiry = nil
		a.Problems = nil // peers get them as the node's
		a.Asked, a.Answers, a.Claim = m.backups.asked, true, cluster.ClaimArchive{}
		a.OnDisk = m.backups.OnDisk
		s.Archive, s.BackupsExpected = &a, true
		if a.TrialSkipped != "" && !a.TrialOverdue { // then it is a problem
			s.Advice = append(s.Advice, "the restore test was skipped: "+a.TrialSkipped+". It is tried again after the next base backup")
		}
		return
	}
	s.BackupsExpected = m.backupsMissing() != ""
}

func (m *Machine) addBackupProblems(l *cluster.Problems) {
	*l = append(*l, m.backups.archive.AllProblems()...)
	if m.backups.OrderRefused && m.isPrimary() {
		l.Add("restore_refused", cluster.SeverityError, "init --restore has restored nothing, because the volumes already had data, which is unchanged",
			"To restore, give all nodes empty volumes. To keep the data, repeat init with --restore off")
	}
	l.Add("archive_incomplete", cluster.SeverityError, m.backups.walArchive.Trouble, "")
	if !m.opt.Archive {
		l.Add(cluster.ProblemBackupUnset, cluster.SeverityError, m.backupsMissing(), "Set it and restart this node. To do without backups, set PGQUORUM_BACKUP=off on all nodes")
	}
}

// backupsMissing is the trouble of a node without PGQUORUM_BACKUP that should have it (PROTOCOL 19.15).
func (m *Machine) backupsMissing() string {
	switch {
	case m.st != nil && m.isPrimary() && slices.ContainsFunc(m.peers, m.makesBackups):
		return "backups: none are taken, because the primary has no PGQUORUM_BACKUP, although other nodes have it"
	case m.backups.Lost:
		return "backups: PGQUORUM_BACKUP was set on this node and is missing now, so none are taken while it is the primary"
	}
	return ""
}

func (m *Machine) makesBackups(p *peer) bool {
	return m.present(p) && p.status.Archive != nil && m.st.Member(p.inc) != nil
}

// restoreIgnored reports whether the cluster has data that PGQUORUM_RESTORE did not bring, and Options.Advice does not
// say so already: the founder has adopted old data, or this node has joined with an empty volume.
func (m *Machine) restoreIgnored() bool {
	b := &m.backups
	if !b.Restore || m.st == nil || m.st.Phase == cluster.PhaseBlank || strings.Contains(m.opt.Advice, "PGQUORUM_RESTORE") {
		return false
	}
	return !b.founded || (m.st.Founder == m.opt.Self && !b.madeData)
}

// archivedUpTo is the LSN before which the backups have all WAL, or zero if unknown. The primary knows it
// (PROTOCOL 19.1).
func (m *Machine) archivedUpTo() cluster.LSN {
	if m.isPrimary() {
		return m.backups.archive.Until
	}
	if p := m.peers.get(m.st.Primary()); m.present(p) && p.status.Archive != nil && p.status.Serving && p.status.Epoch == m.epoch() {
		return p.status.Archive.Until
	}
	return 0
}

// backupStage changes whenever one node's step in a base backup lets another take the next.
type backupStage struct {
	asked              int
	assigned, finished int64
	awaited            cluster.LSN
	archived           bool // up to awaited
}

func (m *Machine) backupStage() backupStage {
	s, sent := backupStage{asked: m.backups.asked}, cluster.LSN(0)
	add := func(a *cluster.Archive) {
		s.assigned, s.finished = max(s.assigned, a.Order), max(s.finished, a.Made)
		s.awaited, sent = max(s.awaited, a.Awaits), max(sent, a.Sent)
	}
	add(&m.backups.archive)
	for _, p := range m.peers {
		if m.present(p) && p.status.Archive != nil {
			add(p.status.Archive)
		}
	}
	s.archived = s.awaited != 0 && sent >= s.awaited
	return s
}
