// SPDX-License-Identifier: Apache-2.0

package agent

// What a node does next to its own Postgres is decided by the node table (cluster/reconcile.go). This file asks that
// table after every event: it collects the facts (nodeView), and turns the answer into a task or a message
// (applyNodeAction).
//
// There is no plan of several steps. When a task ends, its result changes the facts, and the table then names the next
// step. A decision that cannot be carried out yet is simply dropped, because the next event repeats it.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// nodeDecision is the last decision of the node table that was acted on. The status and the log show it.
type nodeDecision struct {
	cluster.NodeOutcome
	rule cluster.RuleID // the row that has matched
}

// reconcileNode takes the next step for this node's Postgres. A planned stop, a suspension and a handover of the
// primary's role take precedence over the node table, in this order.
func (m *Machine) reconcileNode() {
	m.checkUpstream()
	m.confirmVoters()
	m.repeatProposals()
	m.handover.conclude(m)
	m.beginStopIfDue()
	m.cancelSettle()
	if m.stop.begun && m.stopStep() {
		return
	}
	if m.suspended() && !m.tasks.inForeground(TaskKill) { // no task could succeed while Postgres is frozen
		return
	}
	if m.handover.active() {
		m.handover.step(m)
		return
	}
	m.followNodeTable()
}

// followNodeTable evaluates the node table, and carries out its decision unless that has to wait for a task.
func (m *Machine) followNodeTable() {
	d := cluster.Decide(cluster.NodeTable(), m.nodeView())
	if m.tasks.foreground != nil && !m.cannotWaitForTask(d.Outcome.Act) {
		// A change of the synchronous standbys may wait for a member that has to be cloned first, and a clone needs a
		// maintained primary.
		if m.tasks.inForeground(TaskSettle) {
			m.startBackgroundTasks()
		}
		m.watchFlushDuringStartup()
		return
	}
	if d.Rule != m.decision.rule || d.Outcome.Why != m.decision.Why {
		m.logDecision(d.Outcome.Trouble, "node", d.Rule, d.Outcome.Why)
	}
	m.decision = nodeDecision{d.Outcome, d.Rule}
	m.recordTrouble(d.Outcome)
	if m.opt.InPlace && outdatesState(m.st, d.Outcome) {
		m.exit(ExitOutdatedState)
		return
	}
	if d.Outcome.Act == cluster.ActFence {
		m.fence()
		return
	}
	m.applyNodeAction(d.Outcome.Act)
	m.startBackgroundTasks()
}

// cannotWaitForTask reports whether an action is carried out although a foreground task runs, because a failover
// depends on it.
func (m *Machine) cannotWaitForTask(a cluster.NodeAct) bool {
	switch a {
	case cluster.ActFence:
		return true
	case cluster.ActResign:
		killedButNotGone := m.tasks.inForeground(TaskKill) && !m.killing() // such processes acknowledge nothing
		return killedButNotGone || m.slowStart()
	default:
		return false
	}
}

// nodeView is the input of the node table. cluster.NodeView explains each field.
func (m *Machine) nodeView() *cluster.NodeView {
	n, u := &m.node, &m.node.upstream
	agreed := u.state == upAgreed
	onlyClone := m.onlyCloneHelps()
	// The data may be the last copy of acknowledged commits. A clone keeps it, and a rewind does not (PROTOCOL 5.9.c).
	mayBeLastCopy := m.commitsMayBeLost() && !m.st.Async()
	donorAgreed := n.catchUp != nil && n.catchUp.Election != 0 && u.ok.Election == n.catchUp.Election
	return &cluster.NodeView{
		// Membership and promises.
		State:      m.st,
		Self:       m.opt.Self,
		Registered: m.registered(),
		Removed:    m.removalReason(),
		Promise:    m.promise.durable,
		FencedFor:  m.fencedEpoch(),

		// The data directory.
		Disk:          m.usableDiskKind(),
		DiskSystem:    n.system,
		DiskTL:        n.diskTL,
		HighestTL:     n.highestTL,
		Cloned:        n.copy == copyNew,
		Position:      n.end.pos,
		PositionKnown: m.mayAttach(),
		Crashed:       n.end.crashed,
		Unreadable:    n.end.quality == endUnreadable,
		ForeignWAL:    n.end.quality == endForeign,
		Discontinued:  n.end.quality == endDiscontinued,
		Initialized:   n.initialized,
		InitFailed:    n.initFailed != "",

		// The server.
		Running:    m.pg.Running,
		ReadWrite:  m.pg.Running && m.pg.ReadWrite,
		NeverRan:   !n.ran && !m.slowStart(), // a start that takes too long counts as a crash
		SameKernel: m.opt.LastServed || n.ran,

		// As a standby.
		Attached:  u.attached(),
		Broken:    u.state == upBroken,
		AttachOK:  agreed,
		Diverged:  n.diverged || onlyClone,
		NoRewind:  n.noRewind || onlyClone || mayBeLastCopy,
		Rejoin:    m.opt.Rejoin,
		Source:    m.rewindSource() != nil,
		CloneFrom: m.cloneSource() != nil,
		Spare:     m.promotionCanSpareSelf(),

		// In an election, a candidate may fetch missing WAL from another node, its donor.
		CatchUp:    n.catchUp != nil,
		CatchingUp: n.catchUp != nil && u.attached() != 0,
		CatchUpOK:  agreed && donorAgreed,
		Donor:      m.electing() && n.donor,

		// As the primary.
		LeaseValid:    m.leaseValid(),
		GaveUp:        n.gaveUp(),
		PromotedHere:  n.promotedHere,
		PromoteTried:  n.promoteTried && !m.tasks.inForeground(TaskPromote),
		Serving:       n.serving,
		FlushQuorum:   m.flushQuorum(),
		MarginOver:    m.peers.marginOver(m.now),
		Settled:       n.settled != nil && m.st.Pending != nil,
		NobodyMayWin:  m.nobodyMayWin(),
		CouldFailover: m.couldFailover(),

		// Upgrades and rolling restarts.
		Beside:         n.alternate.System,
		UpgradeOrdered: n.upgrade != nil && n.upgraded == nil && n.notUpgraded == "",
		RestartDue:     m.restart.isDue() && !m.awaitsReaders(),
		StoppedInPlace: n.stoppedInPlace,
	}
}

// onlyCloneHelps reports whether this standby needs a clone, even if its WAL is a prefix of the primary's.
func (m *Machine) onlyCloneHelps() bool {
	n := &m.node
	// A clone was ordered by an operator or for damaged pages, or WAL is missing: on the primary (walGone), or here.
	ordered := n.reinit || n.repairs
	if ordered || n.walGone || m.walLost() {
		return true
	}
	// Replay cannot go on, because of a record or a full disk. The clone waits until the end of the old WAL has been
	// read, which becomes its floor: the position that it must regain before it counts in an election.
	replayIsStuck := n.refusedRecord || m.now < n.mayDeleteUntil
	// endClaimed is the end of data that is not consistent yet.
	endWasRead := n.end.known() || n.end.quality == endClaimed
	return replayIsStuck && endWasRead
}

// applyNodeAction carries out a decision of the node table. After a failure, all but a resignation wait for a while.
func (m *Machine) applyNodeAction(a cluster.NodeAct) {
	n := &m.node
	if m.now < n.retryAt && a != cluster.ActResign {
		return
	}
	switch a {
	case cluster.ActNone, cluster.ActFence: // the caller fences, without that wait
	case cluster.ActStop:
		if m.pg.Running {
			m.cancelBackground(TaskMaintenance) // or its failure would be logged
			m.runTask(m.whileAdvancing(Task{Kind: TaskStop}))
		}
	case cluster.ActInit:
		m.runTask(Task{Kind: TaskInit, Limit: copyTimeout})
	case cluster.ActPrepare:
		m.runTask(Task{Kind: TaskPrepare, Limit: time.Hour})
	case cluster.ActReadPosition:
		if m.pg.Running { // the end of WAL holds still only once the WAL receiver has ended
			m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
		} else {
			m.runTask(Task{Kind: TaskInspect, Limit: time.Minute})
		}
	case cluster.ActPromote:
		m.promote()
	case cluster.ActStartPrimary:
		m.startPrimary()
	case cluster.ActStartRecovery:
		m.startStandbyUnlessDelayed()
	case cluster.ActAdmit:
		m.runTask(Task{Kind: TaskAdmit, Limit: 5 * time.Second, Settings: m.settings(), Slots: slices.Clone(m.slots.lost)})
	case cluster.ActSettle:
		m.startSettle()
	case cluster.ActResign:
		if n.down == nil { // a switchover may have left a reason that names its target
			n.down = &cluster.PgDown{Epoch: m.epoch(), Why: m.stepDownReason(), Cause: cluster.CausePgDown}
		}
		m.handover.conclude(m) // steps down, now that there is a reason
	case cluster.ActClone, cluster.ActRewind:
		m.rejoin(a)
	case cluster.ActRequestAttach:
		m.requestAttach()
	case cluster.ActSetUpstream:
		m.followPrimary()
	case cluster.ActSetDonorUpstream:
		m.startCatchUp()
	case cluster.ActUpgrade:
		m.runTask(n.upgradeTask(m.st, m.st.FreeTimeline(max(n.highestTL, n.diskTL))))
	case cluster.ActInstall:
		m.installAlternate()
	}
}

// repeatProposals reports what this node has done, until the replicated state shows it. Raft may drop a proposal, for
// example when its leader changes.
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

// promotionCanSpareSelf reports whether the promotion in progress can do without this node: enough other standbys are
// linked to acknowledge commits. This node then delays its start, which would compete for disk and CPU. A distant
// standby does not count, because this node may well stream sooner (PROTOCOL 5.5.b).
func (m *Machine) promotionCanSpareSelf() bool {
	// yields holds while a new primary is about to serve, or has just begun.
	if m.isPrimary() || !m.yields() {
		return false
	}
	d, _ := m.st.ListedD()
	others := 0
	for _, p := range m.peers {
		isSyncStandby := p.inc != m.st.Primary() && slices.Contains(d.Set, p.inc)
		isAtHand := m.present(p) && !p.leaving && !p.distant()
		if isSyncStandby && isAtHand {
			others++
		}
	}
	return others >= max(d.K, 1)
}
