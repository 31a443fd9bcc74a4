// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// keepsRollbackData reports whether this node's data directory is the rollback copy of the last upgrade, and has to
// stay.
func (m *Machine) keepsRollbackData() bool {
	return m.st.KeepsRollbackData(m.opt.Self) && m.node.system == m.st.WayBack.System
}

// hasRollbackData reports whether this node has all data from before the last upgrade.
func (m *Machine) hasRollbackData() bool {
	n, b := &m.node, m.st.WayBack
	return b != nil && ((n.alternate.System == b.System && n.alternate.End == b.End) || (n.system == b.System && n.end.known() && n.end.pos == b.End))
}

// whyNotReplaceData refuses an upgrade or a restore while the last one is not finished (PROTOCOL 20.9).
func (m *Machine) whyNotReplaceData() string {
	b := m.st.WayBack
	if b == nil {
		return ""
	}
	return fmt.Sprintf("%s still keeps the data from before the last %s: run `pgquorum %[2]s --finish` first, or `--undo`", m.st.NameOf(b.Keeper), b.Op())
}

// dropAlternate deletes the alternate data directory, once neither a rollback nor an election can need it.
func (m *Machine) dropAlternate() {
	b := m.node.alternate
	if b.System != 0 && b.System != m.st.System && !m.hasRollbackData() && m.st.Phase == cluster.PhasePromoted && m.registered() &&
		!m.tasks.inBackground(TaskDropAlternate) && !m.restoreInProgress() && m.due("drop", maintenanceInterval) {
		m.node.restored = false
		m.runTask(Task{Kind: TaskDropAlternate, Limit: time.Hour})
	}
}

// finishRequest is a request to delete the rollback copy. It waits until the cluster can do without that (PROTOCOL 20.9).
type finishRequest struct {
	pendingRequest                  // began moves on while a serving primary has the only copy: a clone may take hours
	system         cluster.SystemID // of the new data
	proposed       bool
}

// advance returns the answer if there is one by now, or else whether to propose FinishUpgrade.
func (f *finishRequest) advance(v *view.View) (answer *cluster.Response, propose bool) {
	switch late := v.Now > f.began+requestTimeout; {
	case v.State.System != f.system:
		return new(failed("the " + string(f.Op) + " was undone meanwhile: see pgquorum status")), false
	case v.State.WayBack == nil && !hasOtherDataVoter(v.State, v.State.Primary()):
		return new(done("the data from before the " + string(f.Op) + " is deleted in the background")), false
	case v.State.WayBack == nil:
		return new(done("the data from before the " + string(f.Op) + " is deleted as soon as its node has cloned the new data")), false
	case late && f.proposed:
		return new(unknown(msgUnconfirmed)), false
	case late:
		return new(refused("no primary is serving, so the old data may still be needed: see pgquorum status")), false
	case v.ServingPrimary() == 0:
	case v.AwaitsSecondCopy() && !f.MayLose:
		f.began = v.Now
	default:
		f.proposed = true
		return nil, true
	}
	return nil, false
}

func (m *Machine) upgradeFinishStep() {
	m.upgrade.finishing = slices.DeleteFunc(m.upgrade.finishing, func(f *finishRequest) bool {
		answer, propose := f.advance(m.View())
		if answer != nil {
			m.answer(f.from, f.ID, *answer)
		} else if propose {
			m.propose("finish", cluster.Command{FinishUpgrade: &cluster.FinishUpgrade{System: m.st.WayBack.Next}})
		}
		return answer != nil
	})
}

// handleUpgradeUndo has the raft leader go back to the data from before the upgrade.
func (m *Machine) handleUpgradeUndo(from cluster.Incarnation, r cluster.Request) {
	b := m.st.WayBack
	switch defect := m.View().RollbackDefect(); {
	case defect != "":
		m.refuse(from, r, defect)
	case !m.isRaftLeader() && from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	case !m.isRaftLeader():
		m.refuse(from, r, cmp.Or(m.View().QuorumAdvice(), "no majority of the nodes is reachable from "+string(m.opt.Name)))
	case !r.MayLose:
		m.answer(from, r.ID, toConfirm(done(m.describeUndoLoss()+". Nothing was done yet. To do it: pgquorum "+string(r.Op)+" --undo --may-lose-commits")))
	case b.Keeper != m.opt.Self && !m.present(m.peers.get(b.Keeper)):
		m.refuse(from, r, string(m.st.NameOf(b.Keeper))+", which has the old data, is not reachable")
	default:
		m.handover.answer(m, unknown("an operator has requested a rollback meanwhile: see pgquorum status"))
		m.handover.awaitElection(m, handoverOrder{kind: handoverByElection, target: b.Keeper, request: &r, from: from})
		m.leader.undo = m.electing() // perhaps nobody else can win
		m.leader.down = &cluster.PgDown{Epoch: m.epoch(), Why: "an operator undoes the " + string(r.Op), Cause: b.UndoCause(), Target: b.Keeper}
	}
}

// undoAnswer reports whether the data from before the upgrade is in use again. Its keeper may also win with the new
// data.
func (m *Machine) undoAnswer() (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	if m.st.System == m.handover.system {
		return false, "the " + string(m.handover.request.Op) + " is not undone, and " + msg + ": " + cmp.Or(m.View().RollbackDefect(), "see pgquorum explain")
	}
	return true, "the old data is back, and " + msg
}

// describeUndoLoss describes what a rollback of the upgrade loses.
func (m *Machine) describeUndoLoss() string {
	b := m.st.WayBack
	text := "this loses everything written since the " + string(b.Op())
	if b.At != 0 {
		text += " at " + time.UnixMilli(b.At).UTC().Format("2006-01-02 15:04:05 UTC")
	}
	end := m.node.primaryEnd
	if s := m.Status(); s.Position.Compare(end) > 0 {
		end = s.Position
	}
	if i := lastRoot(m.st.Epochs); i >= 0 && end.LSN > m.st.Epochs[i].Elected.LSN {
		text += fmt.Sprintf(", up to %s of changes", cluster.ApproxSize(uint64(end.LSN-m.st.Epochs[i].Elected.LSN)))
	}
	text += fmt.Sprintf(". %s continues with the data that it has kept", m.st.NameOf(b.Keeper))
	if hasOtherDataVoter(m.st, b.Keeper) {
		text += ", which is the only copy until the others have cloned it"
	}
	return text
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

// onAlternateDropped forgets the alternate data directory once it is deleted.
func (m *Machine) onAlternateDropped(e Done) {
	if e.Err == nil {
		m.node.alternate = cluster.Upgraded{}
	}
}
