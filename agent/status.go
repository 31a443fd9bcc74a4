// SPDX-License-Identifier: Apache-2.0

package agent

// A node describes itself to three audiences, and this file builds all three descriptions from the machine's state:
//
//   - Status goes to the peers, several times a second. The raft leader and the primary decide by it, and its arrival
//     is the sign that the node is alive.
//   - View goes to the node's own API, for operators and monitoring. It includes the statuses of the peers.
//   - Service goes to the gateways, which route clients by it.

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/bytesize"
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
	wasIdle     bool          // at the last one, the node waited for nothing, and the primary's lease was on time
	wasUnused   bool          // at the last one, nothing happened in Postgres, so the peers may have slowed down
}

// expedite has the next status go out in this step.
func (s *statusState) expedite() { s.sentAt = 0 }

// sendStatus sends this node's status to its peers: every statusInterval, or every tick if those are rarer, and at once
// after an important change.
//
// An idle cluster should cost little CPU and few packets (PROTOCOL 5.12). So a routine status goes only to the raft
// leader, and may wait to leave with other messages. The other peers get enough to stay within cluster.StatusFresh.
func (m *Machine) sendStatus() {
	st := &m.status
	wakesUp := st.wasUnused && !m.unused()
	urgent := st.sentAt == 0 || wakesUp
	slack := max(statusSlack, m.beatSlack())
	last := st.sentAt
	// On the pulse, all nodes tick with the raft leader, so rarely that each status must go to every peer. The last one
	// before that began may not have.
	if m.pace.pulse {
		last = st.broadcastAt
	}
	if !urgent && m.now < last+max(statusInterval, m.beat())-slack {
		return
	}

	leaseIsOnTime := m.now < m.voter.grants.Last+cluster.RenewEvery(m.st.Lease())*3/2
	idle := m.Idle() && !m.st.Async() && leaseIsOnTime
	routine := idle && st.wasIdle && !urgent
	toAll := !routine || m.raftLeader == 0 || m.now >= st.broadcastAt+idleStatusInterval-slack
	st.sentAt = m.now
	if toAll {
		st.broadcastAt = m.now
	}
	st.wasIdle = idle
	st.wasUnused = m.unused()

	s := m.Status()
	for _, p := range m.peers {
		if p.out && (toAll || p.inc == m.raftLeader) {
			m.emit(Send{To: p.inc, Env: cluster.Envelope{Status: &s}, Later: routine && !m.pace.pulse})
		}
	}
	if m.st.Member(m.opt.Self) == nil && m.removalReason() == "" {
		m.membership.askToJoin()
	}
}

// Status is what this node reports to its peers. cluster.Status explains each field.
func (m *Machine) Status() cluster.Status {
	n := &m.node
	s := cluster.Status{
		// The node.
		Role:       m.role(),
		Epoch:      m.epoch(),
		Promise:    m.promise.durable,
		RaftMatch:  m.applied,
		GrantAgeMS: -1,
		LeaseMS:    m.opt.LeaseMS,
		Mode:       m.opt.Mode,
		Degrade:    new(m.opt.Degrade),
		Leaving:    m.stop.begun,
		Unused:     m.unused(),
		Task:       m.currentActivity(),
		TaskNote:   m.taskProgress(),
		Said:       n.initFailed,

		// Its Postgres.
		Port:       m.opt.Port,
		Image:      m.pg.Image,
		Data:       m.pg.Data,
		Serving:    n.serving,
		Checkpoint: n.hasCheckpoint,
		WasPrimary: n.lastPrimaryTimeline != 0,
		Streaming:  m.pg.Streaming,
		Backlog:    m.pg.Backlog,
		ReplayLSN:  m.pg.Replay,
		StuckWhy:   m.pg.unresponsiveReason(),
		Barred:     n.replicationBlocker != "",
		NoLogin:    n.noLogin,
		Config:     m.restart.config,
		Started:    m.restart.started,

		// Its data and its disk.
		DataCopy: n.clones + 1,
		Copying:  n.copying() || m.tasks.inForeground(TaskClone) || m.tasks.inForeground(TaskRewind),
		DiskFree: m.space.Free,
		Ballast:  m.space.Ballast,
		Room:     m.space.pressure,
		Kept:     n.retainedWAL,
		Archived: m.backups.walArchive.Archived,
		Scrub:    m.scrub.report(),
		Repair:   cluster.Repair{Wanted: m.wantsRepair(), Clean: m.clean(), Turn: m.repair.turn},
		Speed:    m.speed.report(),

		// Its image, compared with the data.
		Differs: m.image.differences(),
		Lacks:   m.image.lacks,
		Texts:   m.image.indexCheck,
	}
	s.Position, s.Known = m.statusPosition()
	s.Eligible, s.WhyNot = m.eligible()
	s.ClosedPorts, s.PortClosed = m.ports.seen.Closed, m.ports.isClosed
	if m.pg.Running {
		s.Stale = m.stale
		s.NextXID = m.pg.NextXID
	}
	s.Problems = bounded(m.listProblems())
	s.NotCompared = m.image.notCompared()

	// Each of these may add advice, which the operator sees in this order.
	s.Advice = m.image.advice(n.serving)
	if m.opt.RestoreIgnored != "" {
		s.Advice = append([]string{m.opt.RestoreIgnored}, s.Advice...)
	}
	m.addUpgradeCopyStatus(&s)
	m.backups.addStatus(&s)
	m.addReplayAdvice(&s)
	m.addSpaceStatus(&s)
	m.keys.addStatus(&s)
	m.addSlotStatus(&s)
	if m.st == nil {
		return s
	}
	m.addMemberStatus(&s)
	if m.isPrimary() {
		m.addPrimaryStatus(&s)
	}
	return s
}

// statusPosition is where this node's WAL ends, and whether peers may rely on that. If no task has read the end, as
// while WAL streams, the last poll stands in. That counts only once a rewound or cloned node has regained its floor
// (PROTOCOL 8.4).
func (m *Machine) statusPosition() (pos cluster.Position, known bool) {
	end := &m.node.end
	pos, known = end.pos, end.known()
	// endForeign is WAL on a timeline that the cluster does not accept, as after a manual promotion.
	if m.pg.Running && !end.known() && end.quality != endForeign {
		pos = m.pg.Position
		known = pos.Compare(m.node.floor) >= 0
	}
	return pos, known && !m.otherSystem()
}

// addMemberStatus adds what needs the replicated state.
func (m *Machine) addMemberStatus(s *cluster.Status) {
	// A Postgres that has exited may do so again, so nothing but an election may choose it.
	if s.Eligible && m.node.exitReason != "" && !m.electing() {
		s.Eligible, s.WhyNot = false, "its postgres exited, and has not streamed since"
	}
	s.OtherSystem = m.otherSystem() && !m.outdated()
	s.Holds = m.holding()
	s.Guarded = m.stop.guard.on
	s.GrantAgeMS = m.primarySilence().Milliseconds()
	s.NoGrantYet = !m.voter.hasGranted
	s.Evidence = m.evidence()
	m.attendance.addStatus(&m.core, s)
	s.SlowMS = m.slow.took.Milliseconds()
	s.Restoring = m.restoreProgress()
	if lag := m.lagSeconds(); lag >= 0 {
		s.LagS = &lag
	}
}

// addPrimaryStatus adds what only the primary reports.
func (m *Machine) addPrimaryStatus(s *cluster.Status) {
	if attempt := &m.upgrade.attempt; attempt.failed != "" {
		s.Advice = append(s.Advice, fmt.Sprintf("the last `pgquorum %s` failed, and the data is unchanged: %.1000s",
			attempt.failedOp, attempt.failed))
	}
	if text := m.node.cancelled.advice(m.now); text != "" {
		s.Advice = append(s.Advice, text)
	}
	s.Switchover = m.handover.progress(m)
	s.Upgrading = m.upgradeProgress()
	s.Checks = m.image.amcheckCreated
	s.Weak = m.image.weakCommitSettings
	s.NotCopied = m.image.notReplicated[:min(maxStatusItems, len(m.image.notReplicated))]
	s.Senders = m.pg.Senders
	s.Refuses = m.readOnly.why
	if m.pg.ReadWrite {
		s.Position, s.Known = m.pg.Position, true
	}
	if m.suspended() { // Postgres does not hang, and its lease is of no more use
		s.StuckWhy = ""
		return
	}
	s.LeaseLeftMS = max(0, m.leaseEnds()-m.now).Milliseconds()
	s.StuckMS = m.commitsStalledFor().Milliseconds()
	s.ShutMS = m.pg.Shut.Milliseconds()
}

// role is what this node does for the cluster at present (PROTOCOL 1.11).
func (m *Machine) role() cluster.Role {
	switch {
	case m.st == nil:
		return cluster.RoleDown
	case m.isPrimary() && m.node.serving:
		return cluster.RoleServing
	case !m.pg.Running:
		return cluster.RoleDown
	case m.isPrimary() && m.promise.durable <= m.epoch(): // with a higher promise it has given its epoch up
		return cluster.RolePromoting
	case m.following() && !m.electing():
		return cluster.RoleFollowing
	}
	return cluster.RoleFenced
}

// currentActivity is the kind of the foreground task or, without one, what the node waits for.
func (m *Machine) currentActivity() string {
	switch {
	case m.tasks.foreground != nil:
		return string(m.tasks.foreground.Kind)
	case m.suspended():
		return "suspended until a majority renews the lease"
	}
	return m.decision.Why
}

// taskProgress describes what the foreground task does, or how far it has come.
func (m *Machine) taskProgress() string {
	if m.tasks.foreground == nil {
		return ""
	}
	n := &m.node
	text := cmp.Or(m.tasks.note, taskDescriptions[m.tasks.foreground.Kind])
	replacesForeignWAL := m.tasks.inForeground(TaskClone) && n.end.quality == endForeign
	if replacesForeignWAL && !m.st.Assigned(max(n.diskTL, n.end.pos.Timeline)) {
		text += "; its Postgres was promoted manually, which only pgquorum may do"
	}
	return text
}

// backlogAdviceBytes is the replay lag above which the status advises the operator. The alert PgquorumReplayBehind has
// the same limit.
const backlogAdviceBytes = 256e6

func (m *Machine) addReplayAdvice(s *cluster.Status) {
	if !m.pg.Running {
		return
	}
	if m.pg.Paused {
		s.Advice = append(s.Advice, "its replay is paused, so its readers see old data: SELECT pg_wal_replay_resume()")
	}
	if m.pg.Backlog > backlogAdviceBytes {
		s.Advice = append(s.Advice, bytesize.Format(m.pg.Backlog)+
			" of WAL are not replayed yet: its readers see old data, and a failover to it takes longer")
	}
}

// View is what this node publishes.
func (m *Machine) View() *view.View {
	n := &m.node
	hadDataAtStart := n.disk == cluster.DiskUnknown && m.opt.HasData
	v := &view.View{
		Name:       m.opt.Name,
		Self:       m.opt.Self,
		Version:    m.opt.Program.Version,
		Now:        m.now,
		State:      m.st,
		Applied:    m.applied,
		Term:       m.term,
		Leader:     m.raftLeader,
		Registered: m.st != nil && m.registered(),
		Removed:    m.removalReason(),
		Apart:      m.membership.mismatches,
		Shut:       m.now < n.readersBlockedUntil,
		AllDamaged: m.st != nil && m.scrub.damaged() && m.noCleanCopy(),
		HasData:    n.disk == cluster.DiskPresent || hadDataAtStart,
		Local:      m.Status(),
		Decision:   m.decision.Why,
		Rule:       m.decision.rule,
	}
	// What the cluster waits for says more than the decision about this node.
	switch {
	case m.isRaftLeader() && m.leader.why != "":
		v.Decision, v.Rule = m.leader.why, m.leader.rule
	case m.Idle() && m.st.Restarting(): // the operator may watch on any node, so each works out the leader's row M420
		if why := m.leaderView().RestartWait(); why != "" {
			v.Decision, v.Rule = cluster.RestartWaits+why, cluster.RuleRestartWaits
		}
	}
	for _, p := range m.peers {
		v.Peers = append(v.Peers, view.Peer{
			Name: p.name, Inc: p.inc, Linked: p.linked(), LinkAge: m.now - p.changedAt,
			Status: p.status, StatusAge: m.now - p.statusAt, Leaving: p.leaving,
		})
	}
	return v
}

// Service is what this node does for clients now.
func (m *Machine) Service() view.Service {
	if m.st == nil {
		return view.Service{}
	}
	s := view.Service{
		Cluster:  m.st.ClusterID,
		Former:   strings.Join(m.st.Former, " "),
		Epoch:    m.epoch(),
		Port:     m.opt.Port,
		Keys:     m.keys.done.Step,
		Next:     m.handover.nextPrimary(m),
		Standby:  m.standbyService(),
		KeptFrom: m.st.LosslessSince(),
		Stopped:  m.node.plannedStop,
	}
	if m.st.DegradableStandby(m.opt.Degrade) != 0 {
		s.DegradeMS = m.opt.Degrade.After().Milliseconds()
	}
	if m.electing() { // the open election counts, so that gateways leave the old primary at once (PROTOCOL 16.2)
		s.Epoch = m.st.Election.Epoch
		return s
	}
	// Shortly before the primary stops, the gateways hold new clients back, and let open transactions finish.
	drains := m.handover.phase == handoverHold
	isEnding := drains || m.inFastShutdown()
	s.Writes = m.serves() && !isEnding
	s.Holds = m.serves() && isEnding
	if m.serves() {
		s.Run, s.Elected = int64(m.node.writableSince), m.st.Epoch().Elected
	}
	if s.Holds && drains {
		s.DrainMS = m.drainLimit(m.handover.drain).Milliseconds()
	}
	s.Reads = m.following() && m.pg.Streaming && m.standbyState() == view.StandbyOpen
	return s
}

// inFastShutdown reports whether Postgres is being stopped, and no longer waits for sessions to end by themselves.
func (m *Machine) inFastShutdown() bool {
	t := m.tasks.foreground
	return m.tasks.inForeground(TaskStop) && m.now >= t.began+t.Patience
}
