// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// upgradeAttempt is the part of an upgrade before the hand-over, at the primary (PROTOCOL 20.4).
type upgradeAttempt struct {
	request       *pendingRequest
	phase         upgradePhase
	dryRunNode    cluster.Incarnation // the standby that does the dry run
	boot          cluster.Boot        // in this boot
	unlinkedSince time.Duration       // since when there is no link to it
	dryRunPassed  bool                // the dry run has succeeded

	failed string // why the last attempt failed, before anything had changed
}

// dryRunTimeout: a rehearsal reads all data once, while clients go on.
const dryRunTimeout = 24 * time.Hour

// dryRunUnlinkedLimit is how long the node that does the dry run may have no link.
const dryRunUnlinkedLimit = 30 * time.Second

type upgradePhase uint8

const (
	upgradeNone       upgradePhase = iota
	upgradeInitTarget              // the new, empty data directory is made
	upgradeDryRun                  // a standby tries it on a copy
)

// handleUpgrade dispatches `pgquorum upgrade` and its flags --finish and --undo.
func (m *Machine) handleUpgrade(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st.Level < cluster.LevelUpgrade:
		m.refuse(from, r, "some nodes run an older version, which does not know this order: update them first")
	case r.Finish:
		m.handleUpgradeFinish(from, r)
	case r.Undo:
		m.handleUpgradeUndo(from, r)
	case m.serves():
		m.beginUpgrade(from, r)
	case m.forwardToPrimary(from, r):
	default:
		m.refuse(from, r, msgNoPrimary)
	}
}

// beginUpgrade prepares an upgrade while the cluster keeps serving.
func (m *Machine) beginUpgrade(from cluster.Incarnation, r cluster.Request) {
	by, why := m.chooseTarget("")
	switch {
	case m.upgrades.phase != upgradeNone:
		why = "an upgrade is under way" + cluster.Undone
	case m.switchover.phase != switchoverNone && m.switchover.epoch == m.epoch():
		why = "a change of the primary is under way" + cluster.Undone
	case by != 0:
		why = m.whyNotUpgrade()
	}
	if why != "" {
		m.answer(from, cluster.Response{ID: r.ID, Msg: why})
		return
	}
	m.upgrades = upgradeAttempt{request: &pendingRequest{Request: r, from: from, began: m.now}, phase: upgradeInitTarget, dryRunNode: by, boot: m.peer(by).boot}
	m.runTask(Task{Kind: TaskMakeNew, Limit: cluster.UpgradeLimit})
}

// onUpgradeTargetReady continues once the new, empty data directory exists: with a dry run on a standby, or after that with the upgrade.
func (m *Machine) onUpgradeTargetReady(e Done) {
	u := &m.upgrades
	switch {
	case u.phase != upgradeInitTarget:
	case e.Err != nil:
		m.upgradeFailed(e.Err.Error())
	case u.dryRunPassed:
		m.stopForUpgrade()
	default:
		u.phase = upgradeDryRun
		m.logInfo(fmt.Sprintf("%s rehearses the upgrade on a copy of its data; everything goes on meanwhile", m.st.NameOf(u.dryRunNode)))
		m.send(u.dryRunNode, cluster.Envelope{Request: &cluster.Request{ID: u.request.ID, Op: cluster.OpRehearse}})
	}
}

// sendUpgradeOrder sends the raft leader's instruction to upgrade.
func (m *Machine) sendUpgradeOrder(o cluster.LeaderOutcome) {
	switch {
	case !m.due("upgrade", proposeInterval):
	case o.To == m.opt.Self:
		m.onUpgradeOrder(*o.Upgrade)
	default:
		m.send(o.To, cluster.Envelope{Upgrade: o.Upgrade})
	}
}

// onUpgradeOrder handles the raft leader's instruction to upgrade the data, or to receive them from another node (PROTOCOL 20.5).
func (m *Machine) onUpgradeOrder(o cluster.UpgradeOrder) {
	if m.electing() && o.Election == m.st.Election.Index && m.fencedEpoch() >= m.st.Election.Epoch && m.node.upgrade == nil {
		m.node.upgrade = &o
	}
}

// installAlternate swaps the alternate data directory in.
func (m *Machine) installAlternate() {
	if m.pg.Running {
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	m.runTask(Task{Kind: TaskInstall, Limit: time.Hour, System: m.st.System, Keep: m.keepsRollbackData()})
}

// onUpgradeDone records the upgraded data as the alternate data directory. The old data have not changed.
func (m *Machine) onUpgradeDone(beside cluster.Upgraded) {
	n := &m.node
	end := n.end
	m.resetRunState()
	n.end, n.upgraded, n.alternate = end, &beside, beside
	delete(m.lastDone, "report of position")
}

// keepsRollbackData reports whether this node's data directory is the rollback copy of the last upgrade, and has to stay.
func (m *Machine) keepsRollbackData() bool {
	return m.st.Keeps(m.opt.Self) && m.node.system == m.st.WayBack.System
}

// hasRollbackData reports whether this node has all data from before the last upgrade.
func (m *Machine) hasRollbackData() bool {
	n, b := &m.node, m.st.WayBack
	return b != nil && (n.alternate.System == b.System && n.alternate.End == b.End || n.system == b.System && n.end.known() && n.end.pos == b.End)
}

// dropAlternate deletes the alternate data directory, once neither a rollback nor an election can need it.
func (m *Machine) dropAlternate() {
	b := m.node.alternate
	if b.System != 0 && b.System != m.st.System && !m.hasRollbackData() && m.st.Phase == cluster.PhasePromoted && m.registered() &&
		!m.sideIs(TaskDropOther) && m.due("drop", maintenanceInterval) {
		m.runTask(Task{Kind: TaskDropOther, Limit: time.Hour})
	}
}

// analyzeAfterUpgrade has the primary run ANALYZE after an upgrade. Without statistics, queries would be slow.
func (m *Machine) analyzeAfterUpgrade() {
	if e := m.st.Epoch(); e.Root && !e.Lossy && m.serves() && m.node.analyzed != e.Epoch {
		m.node.analyzed = e.Epoch
		m.runTask(Task{Kind: TaskAnalyze, Limit: 24 * time.Hour})
	}
}

// whyNotUpgrade returns why the data cannot be upgraded now, or "".
func (m *Machine) whyNotUpgrade() string {
	if b := m.st.WayBack; b != nil {
		return string(m.st.NameOf(b.Keeper)) + " still keeps the data from before the last upgrade: run `pgquorum upgrade --finish` first" + cluster.Undone
	}
	image, data := m.pg.Image, m.pg.Data
	if data == 0 || image == 0 {
		return "the versions of the image and the data are not known yet: ask again" + cluster.Undone
	}
	if image <= data {
		return fmt.Sprintf("the data are of Postgres %d, and so is the image of %s: start every node with the image of the version that you want, one after the other%s", data, m.opt.Name, cluster.Undone)
	}
	if m.image.indexCheck.MissesRows() { // the new data would record the collations of this image, and nothing would tell of these indexes any more
		return "some indexes on texts may not be in order with this image: do what pgquorum status says first" + cluster.Undone
	}
	for i := range m.st.Members {
		mb := &m.st.Members[i]
		if p := m.peer(mb.Inc); mb.Witness || mb.Inc == m.opt.Self {
			continue
		} else if !m.present(p) {
			return string(mb.Name) + " is not in reach" + cluster.Undone
		} else if !p.status.Streaming {
			return string(mb.Name) + " does not follow the primary yet: see pgquorum status" + cluster.Undone
		} else if p.status.Image != image {
			return fmt.Sprintf("%s runs the image of Postgres %d, and %s that of %d: start every node with the same image first%s", mb.Name, p.status.Image, m.opt.Name, image, cluster.Undone)
		}
	}
	return ""
}

// handleDryRun tries the upgrade on a copy of this node's data.
func (m *Machine) handleDryRun(from cluster.Incarnation, r cluster.Request) {
	same := func(t *runningTask) bool { return t.Kind == TaskRehearse && t.Request.ID == r.ID }
	switch { // the link was away for a moment, and with it perhaps the answer
	case slices.ContainsFunc(m.side, same):
		return
	case r.ID != 0 && m.rehearsal.ID == r.ID:
		m.answer(from, m.rehearsal)
		return
	}
	if m.sideIs(TaskRehearse) || !m.pg.Running {
		m.cancelBackground(TaskRehearse) // nobody waits for it any more
		m.refuse(from, r, "this node is busy"+cluster.Undone)
		return
	}
	m.runTask(Task{Kind: TaskRehearse, Limit: dryRunTimeout, Peer: from, Request: r})
}

// onDryRunDone answers the primary.
func (m *Machine) onDryRunDone(t *runningTask, e Done) {
	a := cluster.Response{ID: t.Request.ID, OK: e.Err == nil, Msg: e.Result.Note}
	if e.Err != nil {
		a.Msg = e.Err.Error()
	}
	m.rehearsal = a
	m.answer(t.Peer, a)
}

// onResponse handles a peer's response. That to a dry run is for this node; the others are for an operator. After a successful dry run the preconditions of the upgrade are checked again, because hours may have passed.
func (m *Machine) onResponse(from cluster.Incarnation, a cluster.Response) {
	m.passed = slices.DeleteFunc(m.passed, func(o forwardedRequest) bool { return o.id == a.ID && o.to == from })
	u := m.upgrades
	if u.phase != upgradeDryRun || u.dryRunNode != from || u.request.ID != a.ID {
		m.emit(Answer{Response: a})
		return
	}
	why := m.whyNotUpgrade()
	switch {
	case !a.OK:
		m.upgradeFailed("the rehearsal on " + string(m.st.NameOf(from)) + " failed: " + a.Msg)
	case why != "":
		m.upgradeFailed(why)
	default:
		m.logInfo("the rehearsal went well: " + a.Msg)
		m.upgrades.phase, m.upgrades.dryRunPassed = upgradeInitTarget, true
		m.runTask(Task{Kind: TaskMakeNew, Limit: cluster.UpgradeLimit})
	}
}

// stopForUpgrade has the primary stop, and give its epoch up. The upgrade takes place in the election.
func (m *Machine) stopForUpgrade() {
	t, why := m.chooseTarget("")
	if t == 0 {
		m.upgradeFailed(why)
		return
	}
	o := m.upgrades.request
	m.upgrades = upgradeAttempt{}
	m.beginSwitchover(t, upgradeStopReason)
	m.switchover.request, m.switchover.from = &o.Request, o.from
}

// upgradeProgress describes the progress of an upgrade that was requested here.
func (m *Machine) upgradeProgress() string {
	switch {
	case m.upgrades.phase == upgradeInitTarget: // before and after the rehearsal
		return "a new data directory is made"
	case m.upgrades.phase == upgradeDryRun:
		return string(m.st.NameOf(m.upgrades.dryRunNode)) + " tries it on a copy of its data"
	case m.switchover.upgrade && m.switchover.active():
		return "the database stops for it now"
	}
	return ""
}

// upgradeFailed ends an upgrade before anything has changed.
func (m *Machine) upgradeFailed(why string) {
	o := m.upgrades.request
	m.upgrades = upgradeAttempt{failed: why}
	m.log(true, "upgrade failed", "", why)
	m.runTask(Task{Kind: TaskDropOther, Limit: time.Hour}) // the new, empty data directory
	m.refuse(o.from, o.Request, why)
}

// upgradeStep ends an upgrade whose rehearsal cannot end.
func (m *Machine) upgradeStep() {
	u := &m.upgrades
	if u.phase == upgradeNone {
		return
	}
	p, back := m.peer(u.dryRunNode), u.unlinkedSince != 0
	away := m.heldFor(&u.unlinkedSince, p == nil || !p.linked())
	if u.phase == upgradeDryRun && back && u.unlinkedSince == 0 {
		m.send(u.dryRunNode, cluster.Envelope{Request: &cluster.Request{ID: u.request.ID, Op: cluster.OpRehearse}})
	}
	switch {
	case !m.serves():
		m.upgradeFailed("the primary has changed")
	case u.phase == upgradeDryRun && (away > dryRunUnlinkedLimit || p != nil && p.linked() && p.boot != u.boot):
		m.upgradeFailed(string(m.st.NameOf(u.dryRunNode)) + ", which rehearsed, has gone")
	case m.now > u.request.began+cluster.UpgradeLimit+dryRunTimeout:
		m.upgradeFailed("it takes too long")
	}
}

// upgradeAnswer tells the operator the outcome of the upgrade. It goes by the data and not by the last epoch: more than one may have begun.
func (m *Machine) upgradeAnswer() (ok bool, msg string) {
	name := string(m.st.NameOf(m.st.Primary()))
	if m.st.System == m.switchover.system {
		return false, "the data are as they were, and " + name + " serves: " + cmp.Or(m.node.upgradeError, "the upgrade was cut off or undone, as the logs say")
	}
	if b := m.st.WayBack; b != nil {
		return true, fmt.Sprintf("the data are of Postgres %d now. %s keeps those from before: `pgquorum upgrade --undo` goes back to them, `pgquorum upgrade --finish` lets them go",
			b.Major, m.st.NameOf(b.Keeper))
	}
	return true, "the data are upgraded"
}

// undoAnswer reports whether the data from before the upgrade are in force again. Their keeper may also win with the new data.
func (m *Machine) undoAnswer() (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	if m.st.System == m.switchover.system {
		return false, "the upgrade is not undone, and " + msg + ": see pgquorum explain"
	}
	return true, msg
}

// handleUpgradeFinish accepts a request to delete the rollback copy. upgradeFinishStep proposes and answers it.
func (m *Machine) handleUpgradeFinish(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st.WayBack == nil:
		m.refuse(from, r, "no node keeps data from before an upgrade")
	case m.finishing != nil:
		m.refuse(from, r, "that is under way")
	default:
		m.finishing = &pendingRequest{Request: r, from: from, began: m.now, system: m.st.System}
	}
}

func (m *Machine) upgradeFinishStep() {
	o := m.finishing
	switch {
	case o == nil:
	case m.st.System != o.system:
		m.finishing = nil
		m.answer(o.from, cluster.Response{ID: o.ID, Msg: "the upgrade was undone meanwhile: see pgquorum status"})
	case m.st.WayBack == nil:
		m.finishing = nil
		m.answer(o.from, cluster.Response{ID: o.ID, OK: true, Msg: "the data from before the upgrade go as soon as their node has copied the new ones"})
	case m.now > o.began+requestTimeout:
		m.finishing = nil
		m.answer(o.from, cluster.Response{ID: o.ID, Msg: "no majority of the nodes has confirmed it; it may still come to be: see pgquorum status"})
	default:
		m.propose("finish", cluster.Command{FinishUpgrade: &cluster.FinishUpgrade{System: m.st.WayBack.Next}})
	}
}

// handleUpgradeUndo has raft's leader go back to the data from before the upgrade.
func (m *Machine) handleUpgradeUndo(from cluster.Incarnation, r cluster.Request) {
	b := m.st.WayBack
	switch {
	case b == nil:
		m.refuse(from, r, "no node keeps data from before an upgrade")
	case !m.isRaftLeader() && from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	case !m.isRaftLeader():
		m.refuse(from, r, cmp.Or(m.View().Lacking(), "no majority of the nodes is in reach of "+string(m.opt.Name)))
	case !r.MayLose:
		m.answer(from, cluster.Response{ID: r.ID, OK: true, Msg: m.describeUndoLoss() + ". Nothing was done yet. To do it: pgquorum upgrade --undo --may-lose-commits"})
	case b.Keeper != m.opt.Self && !m.present(m.peer(b.Keeper)):
		m.refuse(from, r, string(m.st.NameOf(b.Keeper))+", which has the old data, is not in reach")
	default:
		m.switchover = switchoverState{phase: switchoverElection, target: b.Keeper, began: m.now, epoch: m.epoch(), system: m.st.System, request: &r, from: from}
		m.leader.undo = m.electing() // perhaps nobody else can win
		m.leader.down = &cluster.PgDown{Epoch: m.epoch(), Why: "an operator undoes the upgrade", Cause: cluster.CauseUndo, Target: b.Keeper}
	}
}

// describeUndoLoss describes what a rollback of the upgrade loses.
func (m *Machine) describeUndoLoss() string {
	b := m.st.WayBack
	text := "everything is lost that was written since the upgrade"
	if b.At != 0 {
		text += " at " + time.UnixMilli(b.At).UTC().Format("2006-01-02 15:04:05 UTC")
	}
	end := m.node.primaryEnd
	if s := m.Status(); s.Position.Compare(end) > 0 {
		end = s.Position
	}
	if i := lastRoot(m.st.Epochs); i >= 0 && end.LSN > m.st.Epochs[i].Elected.LSN {
		text += fmt.Sprintf(", up to %s of changes", cluster.RoughSize(uint64(end.LSN-m.st.Epochs[i].Elected.LSN)))
	}
	return text + fmt.Sprintf(". %s goes on with the data that it has kept, and until the others have copied them, nobody else has them", m.st.NameOf(b.Keeper))
}

// lastRoot finds the epoch with which the present data began; -1: it is too long ago.
func lastRoot(epochs []cluster.EpochRecord) int {
	for i, e := range slices.Backward(epochs) {
		if e.Root {
			return i
		}
	}
	return -1
}
