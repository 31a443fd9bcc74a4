// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

const (
	statusInterval     = 100 * time.Millisecond
	statusSlack        = 5 * time.Millisecond   // a status may go out this much early: ticks are not exact
	idleStatusInterval = 400 * time.Millisecond // while idle, to peers other than the raft leader
)

// statusState is when this node last sent its status.
type statusState struct {
	sentAt      time.Duration // zero: the next one goes out at once
	broadcastAt time.Duration // the last one that went to every peer
	wasIdle     bool          // the node was idle at the last one
	wasUnused   bool          // and unused: its peers may be on the pulse
}

// expedite has the next status go out in this step.
func (s *statusState) expedite() { s.sentAt = 0 }

// sendStatus sends this node's status to its peers, every 100 ms or slow beat, and at once after an important change.
// While the node is idle a status may wait to be batched with other messages, and only the raft leader gets each one: the others get
// enough to satisfy StatusFresh.
func (m *Machine) sendStatus() {
	urgent, slack := m.status.sentAt == 0 || (m.status.wasUnused && !m.unused()), max(statusSlack, m.beatSlack())
	last := m.status.sentAt
	if m.pace.pulse { // each one goes to every peer, but the last one before the pulse may not have
		last = m.status.broadcastAt
	}
	if !urgent && m.now < last+max(statusInterval, m.beat())-slack {
		return
	}
	m.status.sentAt = m.now
	idle := m.Idle() && !m.st.Async() && m.now < m.voter.grants.Last+cluster.RenewEvery(m.st.Lease())*3/2
	batch := idle && m.status.wasIdle && !urgent
	all := !batch || m.raftLeader == 0 || m.now >= m.status.broadcastAt+idleStatusInterval-slack
	if all {
		m.status.broadcastAt = m.now
	}
	m.status.wasIdle, m.status.wasUnused = idle, m.unused()
	s := m.Status()
	for _, p := range m.peers {
		if p.out && (all || p.inc == m.raftLeader) {
			m.emit(Send{To: p.inc, Env: cluster.Envelope{Status: &s}, Later: batch && !m.pace.pulse})
		}
	}
	if m.st.Member(m.opt.Self) == nil && m.removalReason() == "" {
		m.askToJoin()
	}
}

// Status is what this node reports to its peers.
func (m *Machine) Status() cluster.Status {
	s := cluster.Status{
		Role: m.role(), Epoch: m.epoch(), Promise: m.promise.durable, Position: m.node.end.pos, Known: m.node.end.known(),
		Streaming: m.pg.Streaming, GrantAgeMS: -1, Backlog: m.pg.Backlog, ReplayLSN: m.pg.Replay,
		Serving: m.node.serving, Checkpoint: m.node.hasCheckpoint, Task: m.currentActivity(), TaskNote: m.taskProgress(),
		WasPrimary: m.node.lastPrimaryTimeline != 0,
		Said:       m.node.initFailed, Leaving: m.stop.begun, RaftMatch: m.applied, Port: m.opt.Port,
		LeaseMS: m.opt.LeaseMS, Mode: m.opt.Mode, DiskFree: m.space.Free, Ballast: m.space.Ballast, Room: m.space.pressure, Kept: m.node.retainedWAL,
		Image: m.pg.Image, Data: m.pg.Data, Unused: m.unused(), DataCopy: m.node.clones + 1,
		Copying: m.node.copying() || m.tasks.inForeground(TaskClone) || m.tasks.inForeground(TaskRewind),
	}
	if m.pg.Running && !m.node.end.known() && m.node.end.quality != endForeign {
		s.Position, s.Known = m.pg.Position, m.node.floor.Compare(m.pg.Position) <= 0
	}
	if m.pg.Running {
		s.Stale, s.NextXID = m.stale, m.pg.NextXID
	}
	s.StuckWhy = m.pg.unresponsiveReason()
	s.Archived, s.Problems = m.backups.walArchive.Archived, bounded(m.listProblems())
	s.Trouble = troubleText(s.Problems.Trouble())
	s.Known = s.Known && !m.otherSystem()
	s.Eligible, s.WhyNot = m.eligible()
	s.Differs, s.Lacks, s.Texts, s.Advice = m.image.differences(), m.image.lacks, m.image.indexCheck, m.image.advice(m.node.serving)
	if m.opt.Advice != "" {
		s.Advice = append([]string{m.opt.Advice}, s.Advice...)
	}
	m.addBackupStatus(&s)
	m.addReplayAdvice(&s)
	m.addSpaceStatus(&s)
	m.addKeysStatus(&s)
	s.Scrub, s.Repair = m.scrub.report(), cluster.Repair{Wanted: m.wantsRepair(), Clean: m.clean(), Turn: m.repair.turn}
	s.Altered, s.Barred = m.maintenance.altered, m.node.replicationBlocker != ""
	s.NoLogin, s.Config, s.Started = m.node.noLogin, m.restart.config, m.restart.started
	s.Speed = m.speed.report(m.node.rounds.current)
	s.ClosedPorts, s.PortClosed = m.ports.seen.Closed, m.ports.isClosed
	m.addSlotStatus(&s)
	if m.st == nil {
		return s
	}
	if s.Eligible && m.node.exitReason != "" && !m.electing() { // it may exit again, so nothing but an election may choose it
		s.Eligible, s.WhyNot = false, "its postgres exited, and has not streamed since"
	}
	s.OtherSystem, s.Guarded = m.otherSystem() && !m.outdated(), m.stop.guard.on
	s.GrantAgeMS, s.SlowMS = m.primarySilence().Milliseconds(), m.slow.took.Milliseconds()
	s.Evidence, s.Restoring, s.Holds = m.evidence(), m.restoreProgress(), m.holding()
	if lag := m.lagSeconds(); lag >= 0 {
		s.LagS = &lag
	}
	if m.isPrimary() {
		if why := m.upgrade.attempt.failed; why != "" {
			s.Advice = append(s.Advice, fmt.Sprintf("the last `pgquorum %s` failed, and the data is unchanged: %.1000s", m.upgrade.attempt.failedOp, why))
		}
		s.Switchover = m.handover.progress(m)
		s.Checks, s.Upgrading, s.Weak = m.image.amcheckCreated, m.upgradeProgress(), m.image.weakCommitSettings
		if text := m.node.cancelled.advice(m.now); text != "" {
			s.Advice = append(s.Advice, text)
		}
		s.Senders, s.NotCopied = m.pg.Senders, m.image.notReplicated[:min(maxStatusItems, len(m.image.notReplicated))]
		s.LeaseLeftMS = max(0, m.leaseEnds()-m.now).Milliseconds()
		s.StuckMS, s.ShutMS, s.Refuses = m.commitsStalledFor().Milliseconds(), m.pg.Shut.Milliseconds(), m.readOnly.why
		if m.suspended() { // Postgres does not hang, and its lease is of no more use
			s.LeaseLeftMS, s.StuckMS, s.ShutMS, s.StuckWhy = 0, 0, 0, ""
		}
		if m.pg.ReadWrite {
			s.Position, s.Known = m.pg.Position, true
		}
	}
	return s
}

// role is what this node does for the cluster at present (PROTOCOL 1.11).
func (m *Machine) role() cluster.Role {
	switch {
	case m.st == nil || (!m.pg.Running && !m.isPrimary()):
		return cluster.RoleDown
	case m.isPrimary() && m.node.serving:
		return cluster.RoleServing
	case m.isPrimary() && m.promise.durable <= m.epoch() && m.pg.Running:
		return cluster.RolePromoting
	case !m.pg.Running:
		return cluster.RoleDown
	case m.following() && !m.electing():
		return cluster.RoleFollowing
	}
	return cluster.RoleFenced
}

func (m *Machine) currentActivity() string {
	if m.suspended() && m.tasks.foreground == nil {
		return "suspended until a majority renews the lease"
	}
	if m.tasks.foreground != nil {
		return string(m.tasks.foreground.Kind)
	}
	return m.decision.Why
}

// taskProgress describes what the foreground task does, or how far it has come.
func (m *Machine) taskProgress() string {
	if m.tasks.foreground == nil {
		return ""
	}
	text := cmp.Or(m.tasks.note, taskDescriptions[m.tasks.foreground.Kind])
	if m.tasks.inForeground(TaskClone) && m.node.end.quality == endForeign && !m.st.Assigned(max(m.node.diskTL, m.node.end.pos.Timeline)) {
		text += "; its Postgres was promoted manually, which only pgquorum may do"
	}
	return text
}

// backlogAdviceBytes is the replay lag above which the status advises the operator. The alert PgquorumReplayBehind has
// the same limit.
const backlogAdviceBytes = 256e6

func (m *Machine) addReplayAdvice(s *cluster.Status) {
	if m.pg.Running && m.pg.Paused {
		s.Advice = append(s.Advice, "its replay is paused, so its readers see old data: SELECT pg_wal_replay_resume()")
	}
	if m.pg.Running && m.pg.Backlog > backlogAdviceBytes {
		s.Advice = append(s.Advice, cluster.ApproxSize(m.pg.Backlog)+" of WAL are not replayed yet: its readers see old data, and a failover to it takes longer")
	}
}

// View is what this node publishes.
func (m *Machine) View() *view.View {
	v := &view.View{
		Name: m.opt.Name, Self: m.opt.Self, Version: m.opt.Program.Version,
		State: m.st, Applied: m.applied, Term: m.term, Leader: m.raftLeader, Registered: m.st != nil && m.registered(),
		Removed: m.removalReason(), Apart: m.membership.mismatches, Shut: m.now < m.node.readersBlockedUntil,
		AllDamaged: m.st != nil && m.scrub.damaged() && m.noCleanCopy(),
		HasData:    m.node.disk == cluster.DiskPresent || (m.node.disk == cluster.DiskUnknown && m.opt.HasData),
		Local:      m.Status(), Decision: m.decision.Why, Rule: m.decision.rule, Now: m.now,
	}
	if m.isRaftLeader() && m.leader.why != "" {
		v.Decision, v.Rule = m.leader.why, m.leader.rule
	} else if m.Idle() && m.st.Restarting() { // the operator may be watching on any node
		if why := m.leaderView().RestartWait(); why != "" {
			v.Decision, v.Rule = cluster.RestartWaits+why, "M420"
		}
	}
	for _, p := range m.peers {
		v.Peers = append(v.Peers, view.Peer{
			Name: p.name, Inc: p.inc, Linked: p.linked(), LinkAge: m.now - p.changedAt,
			Status: p.status, StatusAge: m.now - p.statusAt,
		})
	}
	return v
}

// Service is what this node does for clients now.
func (m *Machine) Service() view.Service {
	if m.st == nil {
		return view.Service{}
	}
	s := view.Service{Cluster: m.st.ClusterID, Former: strings.Join(m.st.Former, " "), Epoch: m.epoch(), Port: m.opt.Port, Keys: m.keys.done.Step}
	s.Next, s.Standby, s.KeptFrom = m.handover.nextPrimary(m), m.standbyService(), m.st.LosslessSince()
	if m.electing() {
		s.Epoch = m.st.Election.Epoch
		return s
	}
	serves, ends := m.serves(), m.handover.phase == handoverHold || (m.tasks.inForeground(TaskStop) && m.now >= m.tasks.foreground.began+m.tasks.foreground.Patience)
	s.Writes, s.Holds = serves && !ends, serves && ends
	if s.Holds && m.handover.phase == handoverHold {
		s.DrainMS = m.drainLimit(m.handover.drain).Milliseconds()
	}
	s.Reads = m.following() && m.pg.Streaming && m.standbyState() == view.StandbyOpen
	return s
}
