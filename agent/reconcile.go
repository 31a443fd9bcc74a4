// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// nodeDecision is the last decision of the node table.
type nodeDecision struct {
	cluster.NodeOutcome
	rule cluster.RuleID
}

// reconcileNode evaluates the node table and carries out its decision. A planned stop and a switchover take precedence.
func (m *Machine) reconcileNode() {
	m.checkUpstream()
	m.confirmVoters()
	m.repeatProposals()
	m.handover.conclude(m)
	if (m.st.Demoted != nil && !m.stop.begun) || (m.stop.guard.on && m.stopGuardStep()) {
		m.beginStop()
	}
	m.cancelSettle()
	if m.stop.begun && m.stopStep() {
		return
	}
	if m.suspended() && !m.tasks.inForeground(TaskKill) { // no task could succeed
		return
	}
	if m.handover.active() {
		m.handover.step(m)
		return
	}
	d := cluster.Decide(cluster.NodeTable(), m.nodeView())
	early := d.Outcome.Act == cluster.ActResign && ((m.tasks.inForeground(TaskKill) && !m.killing()) || m.slowStart())
	if m.tasks.foreground != nil && d.Outcome.Act != cluster.ActFence && !early {
		if m.tasks.inForeground(TaskSettle) { // it may wait for a member that has to be cloned first, and a clone needs a maintained primary
			m.startBackgroundTasks()
		}
		m.watchFlushDuringStartup()
		return // the table is asked again when the task has ended
	}
	if d.Rule != m.decision.rule || d.Outcome.Why != m.decision.Why {
		m.logDecision(d.Outcome.Trouble, "node", d.Rule, d.Outcome.Why)
	}
	m.decision = nodeDecision{d.Outcome, d.Rule}
	m.recordTrouble(d.Outcome)
	if d.Outcome.Act == cluster.ActFence {
		m.fence()
		return
	}
	m.applyNodeAction(d.Outcome.Act)
	m.startBackgroundTasks()
}

// nodeView is the input of the node table.
func (m *Machine) nodeView() *cluster.NodeView {
	n, u := &m.node, &m.node.upstream
	agreed := u.state == upAgreed
	noReplay := n.refusedRecord || m.now < n.mayDeleteUntil
	onlyClone := n.walGone || n.reinit || n.repairs || m.walLost() || (noReplay && (n.end.known() || n.end.quality == endClaimed)) // the floor of the clone is read first
	lastCopy := m.commitsMayBeLost() && !m.st.Async()                                                                              // a clone keeps the old data, and a rewind does not (PROTOCOL 5.9.c)
	return &cluster.NodeView{
		State: m.st, Self: m.opt.Self, Registered: m.registered(), Removed: m.removalReason(), Promise: m.promise.durable, FencedFor: m.fencedEpoch(),

		Disk: m.usableDiskKind(), DiskSystem: n.system, DiskTL: n.diskTL, HighestTL: n.highestTL, Cloned: n.copy == copyNew,
		Position: n.end.pos, PositionKnown: m.mayAttach(), Crashed: n.end.crashed,
		Unreadable: n.end.quality == endUnreadable, ForeignWAL: n.end.quality == endForeign, Discontinued: n.end.quality == endDiscontinued,
		Initialized: n.initialized, InitFailed: n.initFailed != "",

		Running: m.pg.Running, ReadWrite: m.pg.Running && m.pg.ReadWrite, NeverRan: !n.ran && !m.slowStart(), SameKernel: m.opt.LastServed || n.ran,

		Attached: u.attached(), Broken: u.state == upBroken, AttachOK: agreed,
		Diverged: n.diverged || onlyClone, NoRewind: n.noRewind || onlyClone || lastCopy, Rejoin: m.opt.Rejoin,
		Source: m.rewindSource() != nil, CloneFrom: m.cloneSource() != nil,
		CatchUp: n.catchUp != nil, CatchingUp: n.catchUp != nil && u.attached() != 0,
		CatchUpOK: n.catchUp != nil && agreed && u.ok.Election == n.catchUp.Election && n.catchUp.Election != 0,
		Donor:     m.electing() && n.donor,

		LeaseValid: m.leaseValid(), GaveUp: n.gaveUp(),
		PromotedHere: n.promotedHere, PromoteTried: n.promoteTried && !m.tasks.inForeground(TaskPromote), Serving: n.serving,
		FlushQuorum: m.flushQuorum(), MarginOver: m.peers.marginOver(m.now), Settled: n.settled != nil && m.st.Pending != nil,
		Spare: m.promotionCanSpareSelf(), NobodyMayWin: m.nobodyMayWin(), CouldFailover: m.couldFailover(),
		Beside: n.alternate.System, UpgradeOrdered: n.upgrade != nil && n.upgraded == nil && n.notUpgraded == "",
		RestartDue: m.restartDue() && !m.awaitsReaders(), StoppedInPlace: n.stoppedInPlace,
	}
}

// applyNodeAction carries out a decision of the node table.
func (m *Machine) applyNodeAction(a cluster.NodeAct) {
	if m.now < m.node.retryAt && a != cluster.ActResign {
		return
	}
	n := &m.node
	switch a {
	case cluster.ActNone, cluster.ActFence:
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
		if m.pg.Running {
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
		m.runTask(Task{Kind: TaskAdmit, Limit: 5 * time.Second, Settings: m.settings()})
	case cluster.ActSettle:
		x := m.settings()
		m.logInfo("the list of synchronous standbys changes, so they reconnect: Postgres log messages about terminated connections are expected")
		m.runTask(Task{
			Kind: TaskSettle, Limit: time.Hour, Settings: x, FromZero: m.st.D.K == 0,
			FromAsync: !x.Async && m.st.Async(), // true as well when a change to async is reverted
		})
	case cluster.ActResign:
		if n.down == nil { // a switchover may have left a reason that names its target
			n.down = &cluster.PgDown{Epoch: m.epoch(), Why: m.stepDownReason(), Cause: cluster.CausePgDown}
		}
		m.handover.conclude(m)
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

// promotionCanSpareSelf reports whether the promotion in progress can do without this node: enough other standbys are
// linked to acknowledge commits. A distant one does not count, because this node may well stream sooner.
func (m *Machine) promotionCanSpareSelf() bool {
	if m.isPrimary() || !m.yields() {
		return false
	}
	d, _ := m.st.ListedD()
	n := 0
	for _, p := range m.peers {
		if m.present(p) && !p.leaving && !p.distant() && p.inc != m.st.Primary() && slices.Contains(d.Set, p.inc) {
			n++
		}
	}
	return n >= max(d.K, 1)
}
