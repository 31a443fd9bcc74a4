// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// mayWrite reports whether Postgres runs read-write here, or is about to.
func (m *Machine) mayWrite() bool {
	return m.pg.Running && m.pg.ReadWrite || m.taskIs(TaskPromote) || m.taskIs(TaskPrimary)
}

// following reports whether the upstream file was set in the current epoch.
func (m *Machine) following() bool { return m.node.upstream.attached() == m.epoch() }

// fencedEpoch is the epoch for which this node is fenced: it helps no older one (PROTOCOL 1.9, 1.11). That is its durable promise,
// provided that nothing here can write, and that the upstream file is parked or ordered for a catch-up. In a catch-up the node
// streams under a name that no primary lists, so it acknowledges nothing.
func (m *Machine) fencedEpoch() cluster.Epoch {
	if m.node.upstream.attached() != 0 && !m.catchingUp() || m.mayWrite() || m.killing() {
		return 0
	}
	return m.promise
}

// nodeView is the input of the node table.
func (m *Machine) nodeView() *cluster.NodeView {
	n, u := &m.node, &m.node.upstream
	agreed := u.state == upAgreed
	noReplay := n.refusedRecord || m.now < n.mayDeleteUntil
	onlyClone := n.walGone || m.walLost() || noReplay && (n.end.known() || n.end.quality == endClaimed) // the floor of the clone is read first
	lastCopy := m.commitsMayBeLost() && !m.st.Async()                                                   // a clone keeps the old data, and a rewind does not (PROTOCOL 5.9.c)
	return &cluster.NodeView{
		State: m.st, Self: m.opt.Self, Registered: m.registered(), Removed: m.removalReason(), Promise: m.promise, FencedFor: m.fencedEpoch(),

		Disk: m.usableDiskKind(), DiskSystem: n.system, DiskTL: n.diskTL, HighestTL: n.highestTL, Cloned: n.copy == copyNew,
		Position: n.end.pos, PositionKnown: m.mayAttach(), Crashed: n.end.crashed,
		Unreadable: n.end.quality == endUnreadable, ForeignWAL: n.end.quality == endForeign,
		Initialized: n.initialized, InitFailed: n.initFailed != "",

		Running: m.pg.Running, ReadWrite: m.pg.Running && m.pg.ReadWrite, NeverRan: !n.ran && !m.slowStart(), SameKernel: m.opt.LastServed || n.ran,

		Attached: u.attached(), Broken: u.state == upBroken, AttachOK: agreed,
		Diverged: n.diverged || onlyClone, NoRewind: n.noRewind || onlyClone || lastCopy, Rejoin: m.opt.Rejoin,
		Source: m.rewindSource() != nil, CloneFrom: m.cloneSource() != nil,
		CatchUp: n.catchUp != nil, CatchingUp: n.catchUp != nil && u.attached() != 0,
		CatchUpOK: n.catchUp != nil && agreed && u.ok.Election == n.catchUp.Election && n.catchUp.Election != 0,
		Donor:     m.electing() && n.donor,

		LeaseValid: m.leaseValid(), GaveUp: n.gaveUp(),
		PromotedHere: n.promotedHere, PromoteTried: n.promoteTried && !m.taskIs(TaskPromote), Serving: n.serving,
		FlushQuorum: m.flushQuorum(), MarginOver: m.marginOver(), Settled: n.settled != nil && m.st.Pending != nil,
		Spare: m.promotionCanSpareSelf(), NobodyMayWin: m.nobodyMayWin(), CouldFailover: m.couldFailover(),
		Beside: n.alternate.System, UpgradeOrdered: n.upgrade != nil && n.upgraded == nil && n.notUpgraded == "",
	}
}

// mayAttach reports whether the end of WAL is known well enough to ask an upstream for what follows. A new copy that has not run
// yet may also ask with a claimed one.
func (m *Machine) mayAttach() bool {
	n := &m.node
	return n.end.known() || n.end.quality == endClaimed && n.copy == copyNew && !m.pg.Running
}

// reconcileNode evaluates the node table and carries out its decision. A planned stop and a switchover take precedence.
func (m *Machine) reconcileNode() {
	m.checkUpstream()
	m.confirmVoters()
	m.repeatProposals()
	m.advancePrimaryChange()
	if m.stop.guard.on && m.stopGuardStep() {
		m.beginStop()
	}
	if m.stop.begun && m.stopStep() {
		return
	}
	if m.switchover.active() {
		m.switchoverStep()
		return
	}
	d := cluster.Decide(cluster.NodeTable(), m.nodeView())
	early := d.Outcome.Act == cluster.ActGiveUp && (m.taskIs(TaskKill) && !m.killing() || m.slowStart())
	if m.task != nil && d.Outcome.Act != cluster.ActFence && !early {
		if m.taskIs(TaskSettle) { // it may wait for a member that has to be cloned first, and a clone needs a maintained primary
			if x := m.settings(); !m.task.canceled && (x.K != m.task.Settings.K || !slices.Equal(x.Names, m.task.Settings.Names)) {
				m.task.canceled = true // the change is taken back, or the other way round: its barrier may never be acknowledged
				m.emit(Cancel{ID: m.task.ID})
			}
			m.startBackgroundTasks()
		}
		m.watchFlushDuringStartup()
		return // the table is asked again when the task has ended
	}
	if d.Rule != m.rule || d.Outcome.Why != m.decision.Why {
		m.logDecision(d.Outcome.Trouble, "node", d.Rule, d.Outcome.Why)
	}
	m.rule, m.decision = d.Rule, d.Outcome
	m.node.trouble = cmp.Or(m.node.exitReason, m.node.taskFailure) // a task that fails after Postgres ended is seldom the cause
	if m.node.notCloned {                                          // but a clone is the cure for that
		m.node.trouble = cmp.Or(m.node.taskFailure, m.node.exitReason)
	}
	if d.Outcome.Trouble {
		m.node.trouble = d.Outcome.Why
	}
	if d.Outcome.Act == cluster.ActFence {
		m.fence()
		return
	}
	m.applyNodeAction(d.Outcome.Act)
	m.startBackgroundTasks()
}

// slowStart reports whether the primary's Postgres has been starting for so long that another node should take over, if one can (PROTOCOL 5.1.b).
func (m *Machine) slowStart() bool {
	return m.taskIs(TaskPrimary) && m.now > m.task.began+cluster.StuckDeadline
}

// fence stops granting leases, makes the promise durable, and then ends everything that could acknowledge commits or write.
func (m *Machine) fence() {
	target := m.epoch()
	if m.electing() {
		m.cancelBackground(TaskCompare) // it would slow the failover down
		target = m.st.Election.Epoch
		m.promiseTo(target)
	}
	switch {
	case m.taskIs(TaskRecovery) && m.node.upstream.attached() != 0: // it was started with the upstream of the old epoch
		m.killPostgres()
	case m.mayWrite():
		if m.promise >= target || !m.electing() { // the old primary promises first, and kills then (5.2.a)
			m.killPostgres()
		}
	case m.pg.Running && m.task == nil && (m.node.upstream.attached() != 0 || !m.node.end.known()):
		m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
	case m.pg.Running && m.task != nil && (m.taskIs(TaskAdmit) || m.taskIs(TaskSettle)):
		m.emit(Cancel{ID: m.task.ID})
	}
}

// promiseTo makes a promise. It counts at once for what this node grants, and for the others once it is durable.
func (m *Machine) promiseTo(e cluster.Epoch) {
	if m.promiseNow < e {
		m.promiseNow = e
		m.emit(SavePromise{Epoch: e})
	}
}

// killPostgres ends Postgres at once, and cancels the task that is under way.
func (m *Machine) killPostgres() {
	if m.taskIs(TaskKill) {
		return
	}
	if m.taskIs(TaskHandover) {
		m.failoverFromSwitchover("postgres was killed during the hand-over")
	}
	if m.task != nil {
		m.emit(Cancel{ID: m.task.ID})
		m.side = append(m.side, m.task)
		m.task = nil
	}
	m.node.serving, m.killSent = false, false
	m.node.end.invalidate() // a promotion may have written more: it is read again when every process is gone
	m.startTask(Task{Kind: TaskKill, Limit: 10 * time.Second})
}

// killing reports whether processes of Postgres may still be running. On the primary, this ends when the kill has returned: a
// killed process writes and acknowledges nothing, but its files must not be read before it is gone (PROTOCOL 4.5.b).
func (m *Machine) killing() bool {
	return m.taskIs(TaskKill) && (!m.killSent || m.st.Primary() != m.opt.Self)
}

// applyNodeAction carries out a decision of the node table.
func (m *Machine) applyNodeAction(a cluster.NodeAct) {
	if m.now < m.node.retryAt && a != cluster.ActGiveUp {
		return
	}
	n := &m.node
	switch a {
	case cluster.ActNone, cluster.ActFence:
	case cluster.ActStop:
		if m.pg.Running {
			m.runTask(Task{Kind: TaskStop, Limit: 20 * time.Second})
		}
	case cluster.ActInit:
		m.runTask(Task{Kind: TaskInit, Limit: copyTimeout})
	case cluster.ActPrepare:
		m.runTask(Task{Kind: TaskPrepare, Limit: time.Hour})
	case cluster.ActPosition:
		if m.pg.Running {
			m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
		} else {
			m.runTask(Task{Kind: TaskLook, Limit: time.Minute})
		}
	case cluster.ActPromote:
		if n.gate != gateClosed {
			m.closeGate(m.settings())
			return
		}
		n.promoteTried = true
		e := m.st.Epoch()
		m.armWatchdog()
		m.runTask(Task{ // Postgres replays all its WAL first. The leader ends a promotion that does not advance (PROTOCOL 5.1.f).
			Kind: TaskPromote, Limit: copyTimeout, Timeline: e.Timeline, Parent: e.Elected.Timeline, Lineage: m.st.Lineage(),
			Elected: e.Elected, Settings: m.settings(), Members: m.slotTargets(), LetGo: m.releaseBallast(),
		})
	case cluster.ActStartPrimary:
		n.flushed, n.leaseLost = nil, 0
		m.armWatchdog()
		e := m.st.Epoch()
		m.runTask(Task{Kind: TaskPrimary, Limit: time.Hour, Timeline: e.Timeline, Settings: m.settings(), Members: m.slotTargets(), LetGo: m.releaseBallast()})
	case cluster.ActStartRecovery:
		m.startStandby()
	case cluster.ActAdmit:
		m.runTask(Task{Kind: TaskAdmit, Limit: 5 * time.Second, Settings: m.settings()})
	case cluster.ActSettle:
		x := m.settings()
		m.logInfo("the list of standbys that confirm commits changes, so they connect anew: the lines of Postgres about terminated connections are normal")
		m.runTask(Task{
			Kind: TaskSettle, Limit: time.Hour, Settings: x, FromZero: m.st.D.K == 0,
			FromAsync: !x.Async && m.st.Async(), // true as well when a change to async is taken back
		})
	case cluster.ActGiveUp:
		if n.down == nil { // a hand-over may have left a reason that names its target
			n.down = &cluster.PgDown{Epoch: m.epoch(), Why: m.stepDownReason(), Cause: cluster.CausePgDown}
		}
		m.advancePrimaryChange()
	case cluster.ActClone, cluster.ActRewind:
		m.rejoin(a)
	case cluster.ActAsk:
		m.requestAttach()
	case cluster.ActOrder:
		m.followPrimary()
	case cluster.ActOrderCatchUp:
		m.startCatchUp()
	case cluster.ActUpgrade:
		m.runTask(Task{Kind: TaskUpgrade, Limit: cluster.UpgradeLimit, Peer: n.upgrade.From, Timeline: m.st.FreeTimeline(max(n.highestTL, n.diskTL))})
	case cluster.ActInstall:
		m.installAlternate()
	}
}

// stepDownReason says why this primary gives up, for the history.
func (m *Machine) stepDownReason() string {
	switch {
	case m.node.oomKilled && m.node.exitReason != "":
		return cluster.OutOfMemory
	case m.node.leaseLost != 0:
		return cluster.LostLease
	case !m.node.ran:
		return cluster.StartedAgain + m.decision.Why
	}
	return m.decision.Why
}

// stepDown ends the epoch of this primary. It promises, kills Postgres, and then reports to the raft leader (5.1.b).
func (m *Machine) stepDown() {
	n := &m.node
	m.promiseTo(m.epoch() + 1)
	if m.mayWrite() || m.pg.Running && !n.killed {
		m.killPostgres()
		return
	}
	if m.promise <= m.epoch() {
		return // the promise is not durable yet
	}
	n.killed, n.down.Killed, n.downAt = true, true, 0
	m.log(n.down.Cause != cluster.CauseSwitchover, "giving up the epoch", m.rule, n.down.Why)
	m.reportPrimaryDown()
}

// reportPrimaryDown reports to the raft leader that this primary has stepped down, and repeats that until the election is open.
func (m *Machine) reportPrimaryDown() {
	n := &m.node
	if n.gaveUp() && !m.electing() && m.dueSince(&n.downAt, statusInterval) {
		down := *n.down
		if n.leaseLost != 0 {
			down.ForMS = (m.now - n.leaseLost).Milliseconds()
		}
		if m.isRaftLeader() {
			m.leader.recordPrimaryDown(&down)
		}
		m.send(m.raftLeader, cluster.Envelope{PgDown: &down})
	}
}

// repeatProposals repeats what raft's log or the raft leader has not accepted yet.
func (m *Machine) repeatProposals() {
	n := &m.node
	switch {
	case m.st.Phase == cluster.PhaseBlank && n.initialized:
		m.propose("initialized", cluster.Command{Initialized: &cluster.Initialized{
			From: m.opt.Self, System: n.system, Timeline: n.diskTL, Base: n.base,
		}})
	case m.isPrimary() && m.st.Phase == cluster.PhasePromoting && n.promotedHere:
		m.propose("promoted", cluster.Command{Promoted: &cluster.Promoted{
			Epoch: m.epoch(), From: m.opt.Self,
			Timeline: m.st.Epoch().Timeline, Switch: n.promoted.Switch, NextXID: n.promoted.NextXID,
		}})
	case m.isPrimary() && n.settled != nil && m.st.Pending != nil:
		m.propose("settle", cluster.Command{SettleD: n.settled})
	}
	m.reportPrimaryDown()
}

// settings are those that the primary's Postgres needs in this epoch (PROTOCOL 3.3.b).
func (m *Machine) settings() Settings { return m.settingsIn(m.st, m.node.serving) }

func (m *Machine) settingsIn(st *cluster.State, serving bool) Settings {
	d, _ := st.ListedD()
	s := Settings{K: d.K, Async: d.Mode == cluster.ModeAsync, FastWAL: !serving && st.Phase == cluster.PhasePromoting && !m.space.Tight()}
	if d.K > 0 {
		s.Names, s.Awaited = st.SyncNames(d), m.awaitedSlots(st, d)
	}
	return s
}

// promotionCanSpareSelf reports whether the promotion in progress can do without this node: enough other standbys are linked to acknowledge commits.
func (m *Machine) promotionCanSpareSelf() bool {
	if m.electing() || m.isPrimary() || m.st.Primary() == 0 || m.now > m.epochAt+maxStartDelay {
		return false
	}
	d, _ := m.st.ListedD()
	n, about := 0, false
	for _, p := range m.peers {
		switch {
		case !m.present(p) || p.leaving:
		case p.inc == m.st.Primary():
			about = !m.otherServes()
		case slices.Contains(d.Set, p.inc):
			n++
		}
	}
	return about && n >= max(d.K, 1)
}

// onObserved records the result of a poll of Postgres.
func (m *Machine) onObserved(f Facts) {
	if !m.pg.Running || m.task != nil && m.taskIs(TaskKill) {
		return // the answer is older than the end of Postgres
	}
	f.Running = true
	f.ReadWrite = f.ReadWrite || m.pg.ReadWrite
	if was := m.pg.Position; was.LSN == f.Position.LSN { // without a WAL receiver, Postgres names the timeline of its last checkpoint
		f.Position.Timeline = max(f.Position.Timeline, was.Timeline)
	}
	m.pg = f
	if m.node.serving {
		m.node.cancelled.update(f, m.st.D.K, m.now)
		if !slices.Equal(m.settings().Awaited, m.slots.awaited) {
			m.houseAt = 0 // a standby has come or gone: consumers wait for the change
		}
	}
	if f.Streaming || m.node.serving {
		m.node.exitReason = ""
		if m.node.copying() {
			m.node.copy = copyStreams
		}
	}
	if !m.pg.ReadWrite && m.node.upstream.attached() == 0 && !m.node.end.known() {
		m.node.end.pos = f.Position
	}
}

// onExited handles an unexpected exit of Postgres.
func (m *Machine) onExited(e Exited) {
	switch {
	case m.taskIs(TaskKill):
		e.Why = "" // the reason for the kill is known
	case m.deadline != 0 && m.now >= m.deadline:
		m.loseLease("the watchdog has killed postgres")
		e.Why = ""
	default:
		m.log(true, "postgres ended", "", e.Why)
	}
	m.resetRunState()
	m.node.end.invalidate()
	m.node.recordExit(e)
	m.backoff()
	if m.st != nil && m.isPrimary() && m.switchover.phase != switchoverStopping {
		if m.switchover.active() {
			m.abortSwitchover("postgres ended")
		}
		m.node.retryAt = 0
		m.killPostgres() // backends can outlive the postmaster (PROTOCOL 4.5.b)
	}
}

// resetRunState forgets what belonged to the run of Postgres that has ended.
func (m *Machine) resetRunState() {
	m.pg, m.slots.synced = Facts{}, nil
	m.node.runState = runState{} // the next one starts with its gate open
	m.node.serving, m.node.deferredAttaches = false, nil
	m.node.upstream.park()
	m.node.end.retryUnreadable()
	m.node.ran = true
	m.node.promotedHere = false // the promotion may have to be repeated, so it is not proposed to the log
	m.image.next = 0
}

func (m *Machine) backoff() {
	m.node.failures++
	m.node.retryAt = m.now + min(minRetryDelay<<min(m.node.failures-1, 10), maxRetryDelay)
}

// sendReport sends the raft leader this node's position and whether it may win the open election (PROTOCOL 5.2).
func (m *Machine) sendReport() {
	if !m.electing() || m.catchingUp() || m.fencedEpoch() < m.st.Election.Epoch || !m.registered() || m.opt.Witness && m.promise < m.st.Election.Epoch {
		return
	}
	n := &m.node
	key := "report"
	if n.end.known() {
		key = "report of position"
	}
	if !m.due(key, statusInterval) {
		return
	}
	r := cluster.Report{
		Inc: m.opt.Self, Boot: m.opt.Boot, Election: m.st.Election.Index, Promise: m.promise,
		Known: n.end.known() && !m.otherSystem() && n.floor.Compare(n.end.pos) <= 0, Position: n.end.pos,
		HighestTL:  max(n.highestTL, n.diskTL, n.end.pos.Timeline),
		GrantAgeMS: (m.now - m.grants.At).Milliseconds(), GrantLeaseMS: m.grants.Lease.Milliseconds(),
		Killed:   m.st.Primary() == m.opt.Self,
		Evidence: m.evidence(), Priority: m.opt.Priority, Backlog: m.pg.Backlog, Running: m.pg.Running,
	}
	r.Eligible, r.WhyNot = m.eligible()
	r.PrimaryEnd = cmp.Or(n.primaryEnd, cluster.Position{Timeline: n.lastPrimaryTimeline}) // who was the primary itself has forgotten nothing either (PROTOCOL 3.5.b)
	r.Upgraded, r.NotUpgraded = n.upgraded, n.notUpgraded
	r.Back = m.hasRollbackData()
	if m.st.Primary() == m.opt.Self {
		r.Evidence = nil
		if r.Known && r.Position.Compare(r.PrimaryEnd) > 0 {
			r.PrimaryEnd = r.Position
		}
	}
	if m.isRaftLeader() {
		m.leader.recordReport(m.now, r)
	}
	m.send(m.raftLeader, cluster.Envelope{Report: &r})
}

// startMaintenance starts the task that maintains slots, roles and settings, if it is due.
func (m *Machine) startMaintenance() {
	if m.now >= m.houseAt+maintenanceInterval && !m.sideIs(TaskKeepHouse) && (m.pg.ReadWrite || m.following()) {
		m.houseAt = m.now
		primary := m.pg.ReadWrite && m.isPrimary()
		s := m.settings()
		s.FastWAL = primary && !m.node.serving && !m.space.Tight()
		m.slots.awaited = s.Awaited
		m.runTask(Task{
			Kind: TaskKeepHouse, Limit: 10 * time.Second, Members: m.slotTargets(), Primary: primary, Slots: m.slotsToCheck(primary),
			Timeline: m.st.Epoch().Timeline, Tight: m.space.Tight(), Settings: s,
		})
	}
}

// startBackgroundTasks starts the background tasks that are due.
func (m *Machine) startBackgroundTasks() {
	n := &m.node
	if !m.pg.Running {
		return
	}
	m.startMaintenance()
	if m.isPrimary() && m.pg.ReadWrite && !n.hasCheckpoint && !m.sideIs(TaskFirstChkpt) &&
		(n.serving || m.now > m.phaseAt+minRetryDelay) && m.st.Phase == cluster.PhasePromoted {
		m.runTask(Task{Kind: TaskFirstChkpt, Limit: 10 * time.Minute})
	}
	m.openGate()
	m.dropAlternate()
	m.analyzeAfterUpgrade()
	m.makeBallast()
	m.reclaimWAL()
	m.startImageCheck()
	if m.following() && !m.isPrimary() && !m.sideIs(TaskWatchFlush) && !m.otherServes() && m.due("watch", statusInterval) {
		m.runTask(Task{Kind: TaskWatchFlush, Limit: 10 * time.Second, Timeline: m.st.Epoch().Timeline})
	}
	if n.sentFlush.LSN != 0 && m.sideIs(TaskWatchFlush) && m.due("flushed", statusInterval) {
		m.sendFlushed(n.sentFlush) // the message may have been lost, and there may be nothing new to tell
	}
	// Postgres starts no WAL receiver while replay is paused or waits for a query (PROTOCOL 5.5.g).
	if m.following() && !m.isPrimary() && !m.pg.Streaming && !m.pg.WantsWAL && m.st.Member(m.opt.Self) != nil &&
		!m.sideIs(TaskResume) && m.due("resume", 2*statusInterval) {
		m.runTask(Task{Kind: TaskResume, Limit: 5 * time.Second})
	}
	if m.pg.Streaming && m.following() && n.copy != copyConfirmed && !m.sideIs(TaskConfirmClone) && m.due("confirm", maintenanceInterval) {
		m.runTask(Task{Kind: TaskConfirmClone, Limit: time.Hour})
	}
}
