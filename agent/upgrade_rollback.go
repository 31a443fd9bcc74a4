// SPDX-License-Identifier: Apache-2.0

package agent

// After an upgrade or a restore, one node keeps the old data. The replicated state names this keeper and its rollback
// copy in WayBack. At first the copy is still the keeper's data directory. Once the keeper has the new data, it lies
// beside that, as the alternate data directory. The operator ends this state in one of two ways (PROTOCOL 20.8, 20.9):
//
//   - With --undo, the raft leader opens an election that the keeper wins with the old data. All later commits are
//     lost.
//   - With --finish, WayBack is cleared, and the keeper deletes the copy.

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// keepsRollbackData reports whether this node's data directory itself is the rollback copy, and so has to stay when
// other data takes its place.
func (m *Machine) keepsRollbackData() bool {
	return m.st.KeepsRollbackData(m.opt.Self) && m.node.system == m.st.WayBack.System
}

// hasRollbackData reports whether this node has all data from before the last upgrade or restore, in either directory.
func (m *Machine) hasRollbackData() bool {
	n, rollback := &m.node, m.st.WayBack
	if rollback == nil {
		return false
	}
	isBeside := n.alternate.System == rollback.System && n.alternate.End == rollback.End
	isInPlace := n.system == rollback.System && n.end.known() && n.end.pos == rollback.End
	return isBeside || isInPlace
}

// whyNotReplaceData refuses an upgrade or a restore while the last one is not finished.
func (m *Machine) whyNotReplaceData() string {
	rollback := m.st.WayBack
	if rollback == nil {
		return ""
	}
	return fmt.Sprintf("%s still keeps the data from before the last %s: run `pgquorum %[2]s --finish` first, or `--undo`",
		m.st.NameOf(rollback.Keeper), rollback.Op())
}

// dropAlternate deletes the alternate data directory, once neither a rollback nor an election can need it.
func (m *Machine) dropAlternate() {
	system := m.node.alternate.System
	if system == 0 || m.tasks.inBackground(TaskDropAlternate) {
		return
	}
	// Until its start is registered, this node's replicated state may be old. And an election may choose this data.
	stateIsSettled := m.registered() && m.st.Phase == cluster.PhasePromoted
	isAboutToBeInstalled := system == m.st.System
	isNeeded := isAboutToBeInstalled || m.hasRollbackData() || m.restoreInProgress()
	if !stateIsSettled || isNeeded {
		return
	}
	if m.tryRepeat("drop", maintenanceInterval) {
		m.node.restored = false
		m.runTask(Task{Kind: TaskDropAlternate, Limit: time.Hour})
	}
}

// onAlternateDropped forgets the alternate data directory once it is deleted.
func (m *Machine) onAlternateDropped(e Done) {
	if e.Err == nil {
		m.node.alternate = cluster.Upgraded{}
	}
}

// finishRequest is a request to delete the rollback copy. It waits until the cluster can do without that: a primary
// serves, and a standby has the new data too. Its timeout counts only while no primary serves, or raft does not confirm
// it.
type finishRequest struct {
	pendingRequest
	system   cluster.SystemID // of the new data
	proposed bool             // FinishUpgrade has been, so it may take effect even after a timeout
}

func (m *Machine) queueFinish(from cluster.Incarnation, r cluster.Request) {
	pending := pendingRequest{Request: r, from: from, began: m.now}
	m.upgrade.finishing = append(m.upgrade.finishing, &finishRequest{pendingRequest: pending, system: m.st.System})
}

// advance returns the answer if there is one by now, or else whether to propose FinishUpgrade.
func (f *finishRequest) advance(v *view.View) (answer *cluster.Response, propose bool) {
	op := string(f.Op)
	oldData := "the data from before the " + op
	finished := v.State.WayBack == nil
	late := v.Now > f.began+requestTimeout
	switch {
	case v.State.System != f.system:
		return new(failed("the " + op + " was undone meanwhile: see pgquorum status")), false
	case finished && !hasOtherDataVoter(v.State, v.State.Primary()):
		return new(done(oldData + " is deleted in the background")), false
	case finished:
		return new(done(oldData + " is deleted as soon as its node has cloned the new data")), false
	case late && f.proposed:
		return new(unknown(msgUnconfirmed)), false
	case late:
		return new(refused("no primary is serving, so the old data may still be needed: see pgquorum status")), false
	case v.ServingPrimary() == 0:
		return nil, false
	case v.AwaitsSecondCopy() && !f.MayLose:
		f.began = v.Now // a clone may take hours
		return nil, false
	}
	f.proposed = true
	return nil, true
}

// upgradeFinishStep proposes the pending requests to finish, and answers them.
func (m *Machine) upgradeFinishStep() {
	m.upgrade.finishing = slices.DeleteFunc(m.upgrade.finishing, func(f *finishRequest) bool {
		answer, propose := f.advance(m.View())
		if answer != nil {
			m.answer(f.from, f.ID, *answer)
			return true
		}
		if propose {
			m.propose("finish", cluster.Command{FinishUpgrade: &cluster.FinishUpgrade{System: m.st.WayBack.Next}})
		}
		return false
	})
}

// handleUpgradeUndo passes --undo to the raft leader, because it must work without a primary. Without
// --may-lose-commits, that only describes the loss.
func (m *Machine) handleUpgradeUndo(from cluster.Incarnation, r cluster.Request) {
	keeper := m.st.WayBack.Keeper
	defect := m.View().RollbackDefect()
	switch {
	case defect != "":
		m.refuse(from, r, defect)
	case !m.isRaftLeader() && from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	case !m.isRaftLeader():
		noMajority := "no majority of the nodes is reachable from " + string(m.opt.Name)
		m.refuse(from, r, cmp.Or(m.View().QuorumAdvice(), noMajority))
	case !r.MayLose:
		text := m.describeUndoLoss() + ". Nothing was done yet. To do it: pgquorum " + string(r.Op) +
			" --undo --may-lose-commits"
		m.answer(from, r.ID, toConfirm(done(text)))
	case keeper != m.opt.Self && !m.present(m.peers.get(keeper)):
		m.refuse(from, r, string(m.st.NameOf(keeper))+", which has the old data, is not reachable")
	default:
		m.beginUndo(from, r)
	}
}

// beginUndo has the raft leader, which this node is, elect the keeper's old data.
func (m *Machine) beginUndo(from cluster.Incarnation, r cluster.Request) {
	rollback := m.st.WayBack
	// Only one request at a time can wait for an election.
	m.handover.answer(m, unknown("an operator has requested a rollback meanwhile: see pgquorum status"))
	m.handover.awaitElection(m, handoverOrder{kind: handoverByElection, target: rollback.Keeper, request: &r, from: from})
	m.leader.undo = m.electing() // an election that is open becomes the rollback: perhaps nobody else can win it
	m.leader.down = &cluster.PgDown{
		Epoch: m.epoch(), Why: "an operator undoes the " + string(r.Op),
		Cause: rollback.UndoCause(), Target: rollback.Keeper,
	}
}

// undoAnswer tells the operator whether the old data is in use again. That goes by the system identifier, because the
// keeper may also win with the new data.
func (m *Machine) undoAnswer() (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	if m.st.System == m.handover.system {
		why := cmp.Or(m.View().RollbackDefect(), "see pgquorum explain")
		return false, "the " + string(m.handover.request.Op) + " is not undone, and " + msg + ": " + why
	}
	return true, "the old data is back, and " + msg
}

// describeUndoLoss describes what a rollback loses.
func (m *Machine) describeUndoLoss() string {
	rollback := m.st.WayBack
	text := "this loses everything written since the " + string(rollback.Op())
	if rollback.At != 0 {
		text += " at " + time.UnixMilli(rollback.At).UTC().Format("2006-01-02 15:04:05 UTC")
	}
	if written := m.walSinceReplacement(); written > 0 {
		text += fmt.Sprintf(", up to %s of changes", bytesize.Format(written))
	}
	text += fmt.Sprintf(". %s continues with the data that it has kept", m.st.NameOf(rollback.Keeper))
	if hasOtherDataVoter(m.st, rollback.Keeper) {
		text += ", which is the only copy until the others have cloned it"
	}
	return text
}

// walSinceReplacement is how many bytes of WAL this node knows to have been written on the present data, or zero.
func (m *Machine) walSinceReplacement() uint64 {
	root := lastRoot(m.st.Epochs)
	if root < 0 {
		return 0
	}
	end := m.node.primaryEnd
	if own := m.Status().Position; own.Compare(end) > 0 {
		end = own
	}
	begin := m.st.Epochs[root].Elected.LSN
	if end.LSN <= begin {
		return 0
	}
	return uint64(end.LSN - begin)
}

// lastRoot returns the index of the last epoch that began with other data than its predecessor's, or -1 if the list has
// none any more.
func lastRoot(epochs []cluster.EpochRecord) int {
	for i, e := range slices.Backward(epochs) {
		if e.Root {
			return i
		}
	}
	return -1
}
