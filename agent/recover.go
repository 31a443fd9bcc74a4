// SPDX-License-Identifier: Apache-2.0

package agent

// When a majority of the nodes is lost for good, raft can decide nothing any more. `pgquorum recover` is the way out:
// one survivor founds a new cluster from its own data, and the old members can never join that (PROTOCOL 9.10).
//
// This may lose commits, and if the others are only unreachable there are two primaries. A node cannot rule either out.
// So it refuses whenever it sees a better choice, and the command has two steps: the first only describes the loss, and
// the second must name the old cluster's id. PID 1 then stores the new state and exits, and its next start uses that.

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// splitBrainWarning warns of what a node cannot see: it may itself be the partitioned one.
const splitBrainWarning = "First make sure that the others are off and stay off: " +
	"if they are only unreachable, two databases would accept writes"

// queueRecover keeps a request until this node knows which commits it has.
func (m *Machine) queueRecover(from cluster.Incarnation, r cluster.Request) {
	if m.requests.recovery != nil {
		m.refuse(from, r, "another recover command is in progress")
		return
	}
	m.requests.recovery = &pendingRequest{Request: r, from: from, began: m.now}
}

// recoverStep reads the end of WAL if it is unknown, and then carries out a pending recover request.
func (m *Machine) recoverStep() {
	r := m.requests.recovery
	if r == nil {
		return
	}
	self := m.Status()
	// Known means that the end of WAL has been read. Discontinued WAL was reset or has lost its end.
	knowsItsData := self.Known || self.Holds == cluster.HoldsDiscontinued || m.otherDataToRecover() != ""
	switch {
	case knowsItsData || m.now > r.began+requestTimeout:
		m.requests.recovery = nil
		m.handleRecover(r.from, r.Request, &self)
	case m.tasks.foreground == nil && !m.pg.Running:
		m.runTask(Task{Kind: TaskInspect, Limit: 10 * time.Second})
	case m.outdated(): // it has missed the election that replaced the data, which would have read the end of its WAL
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
	}
}

// handleRecover starts a new cluster with this node alone. Without the old cluster's id it only reports what would be
// lost. self is this node's status, which it changes.
func (m *Machine) handleRecover(from cluster.Incarnation, r cluster.Request, self *cluster.Status) {
	// Other data than the cluster's present one, or WAL that was reset or has lost its end, is a last resort. It counts
	// as the lowest position, so that any reachable node with sound data is the better choice.
	otherData := m.otherDataToRecover()
	if otherData != "" {
		self.Eligible = true
	}
	if otherData != "" || self.Holds == cluster.HoldsDiscontinued {
		self.Known, self.Position = true, cluster.Position{}
	}
	why := m.whyNotRecover(self)
	switch {
	case from != m.opt.Self:
		m.refuse(from, r, "run this command on the node that is to continue alone")
	case why != "":
		m.refuse(from, r, why)
	case r.Old == "":
		text := cluster.BackupsFirst + ". " + m.describeRecoveryLoss(self.Position, otherData) + ". " +
			splitBrainWarning + ". Nothing was done yet. To do it: pgquorum recover " + m.st.ClusterID
		m.answer(from, r.ID, toConfirm(done(text)))
	case r.Old != m.st.ClusterID:
		m.refuse(from, r, "the id of this cluster is "+m.st.ClusterID+", not "+r.Old)
	default:
		answer := done(string(m.opt.Name) + " continues alone. Its container exits now; " +
			"start it again unless a restart policy does")
		answer.ID = r.ID
		m.emit(Recover{State: m.recoveredState(otherData), Response: answer})
	}
}

// recoveredState is the first state of the new cluster. It has an open election, which only this node can win.
func (m *Machine) recoveredState(otherData cluster.Cause) *cluster.State {
	// The machine draws no random numbers, but the id of the boot is one.
	hash := sha256.Sum256(fmt.Append(nil, m.st.ClusterID, m.opt.Self, m.opt.Boot))
	id := hex.EncodeToString(hash[:16])
	if otherData == cluster.CauseRecovery {
		return m.st.RecoverSuperseded(m.opt.Self, id, m.node.system, m.node.lineage)
	}
	st := m.st.Recover(m.opt.Self, id)
	if otherData != "" {
		st.Election.Cause, st.Election.Target = otherData, m.opt.Self
	}
	return st
}

// otherDataToRecover is for a node that lacks the cluster's present data, but has other data from an upgrade or a
// restore. It returns the cause of the election in which that data can win, or else "" (PROTOCOL 20.10, 20.14).
func (m *Machine) otherDataToRecover() cluster.Cause {
	holds := m.holding()
	mayBePrimary := !m.opt.Learner && m.opt.Priority > 0
	switch {
	case holds != "" && m.mayRollBack(): // the copy that it keeps for --undo
		return m.st.WayBack.UndoCause()
	case holds == cluster.HoldsUpgraded: // the result of a pg_upgrade with which no epoch has begun
		return cluster.CauseUpgrade
	case holds == cluster.HoldsSuperseded && m.node.knowsEnd() && mayBePrimary: // data that no clone has replaced yet
		return cluster.CauseRecovery
	}
	return ""
}

// whyNotRecover returns why this node may not start a new cluster alone, or "".
func (m *Machine) whyNotRecover(self *cluster.Status) string {
	name := string(m.opt.Name)
	member := m.st.Member(m.opt.Self)
	v := m.View()
	mismatch := v.MismatchAdvice()
	switch {
	case m.removalReason() != "":
		return m.removalReason()
	case mismatch != "": // other nodes answer, and only refuse to link
		return mismatch
	case m.st.HasMajority(v.Reachable()):
		return "a majority of the nodes is reachable: " +
			cmp.Or(v.OtherDataAdvice(), "see pgquorum status, and pgquorum failover")
	case m.st.Phase == cluster.PhaseBlank:
		return "this cluster has no data yet"
	case member == nil || member.Quarantined:
		return name + " is not a member of the cluster any more"
	case !self.Eligible:
		return name + " cannot be the primary: " + self.WhyNot
	case !self.Known:
		return name + " does not know yet which commits it has: if this persists, restart its container"
	}
	for _, p := range m.peers {
		if why := m.whyPeerMayBeBetter(p, self.Position); why != "" {
			return why
		}
	}
	return ""
}

// whyPeerMayBeBetter returns why p may be a better survivor than this node, whose WAL ends at end, or "".
func (m *Machine) whyPeerMayBeBetter(p *peer, end cluster.Position) string {
	mb := m.st.Member(p.inc)
	canContinueAlone := mb != nil && !mb.Witness && !mb.Learner
	if !canContinueAlone || !p.linked() {
		return ""
	}
	switch {
	case m.present(p) && p.status.Holds == cluster.HoldsSuperseded: // it has no commit of the present data
	case m.present(p) && p.status.Holds == cluster.HoldsDiscontinued: // its position proves no commit
	case !m.present(p) || !p.status.Known:
		return string(mb.Name) + " is reachable too, and does not report which commits it has"
	case p.status.Position.Compare(end) > 0:
		return string(mb.Name) + " is reachable too, and has newer commits: run the command there"
	}
	return ""
}

// describeRecoveryLoss describes what a recovery loses.
func (m *Machine) describeRecoveryLoss(end cluster.Position, otherData cluster.Cause) string {
	var data string
	switch {
	case otherData.Undoes():
		data = "the data from before the " + string(m.st.WayBack.Op()) + ": everything written since is lost"
	case otherData == cluster.CauseUpgrade:
		data = "the data that it has upgraded: only commits made on other nodes since then are lost"
	case otherData == cluster.CauseRecovery:
		data = "the data that it had before the last upgrade, restore or --undo: everything written since is lost"
	case m.holding() == cluster.HoldsDiscontinued:
		data = "data whose WAL was reset or has lost its end: it may lack any commit, and its tables may be damaged"
	default:
		return m.describeLostCommits(end)
	}
	return fmt.Sprintf("%s would continue alone, as a new cluster, with %s. "+
		"The volumes of the others can never be used with it again", m.opt.Name, data)
}

// describeLostCommits describes the loss of a survivor that has the cluster's present data, with WAL up to end.
func (m *Machine) describeLostCommits(end cluster.Position) string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s would continue alone, as a new cluster, with the commits that it has, up to %s",
		m.opt.Name, end.LSN)
	if n := cluster.LostBytes([]cluster.Report{{PrimaryEnd: m.node.primaryEnd}}, end); n > 0 {
		fmt.Fprintf(&text, ", which is at least %s of WAL less than the last primary had", cluster.ApproxSize(n))
	}
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || !mb.Learner || !m.present(p) {
			continue
		}
		if !p.status.Known || p.status.Position.Compare(end) > 0 {
			text.WriteString(". The read replica " + string(mb.Name) +
				" may have newer commits, and cannot continue alone: save its data first")
		}
	}
	var others []string
	for _, mb := range m.st.Members {
		if mb.Inc != m.opt.Self {
			others = append(others, string(mb.Name))
		}
	}
	return text.String() + ". Commits that only " + strings.Join(others, " or ") +
		" had are lost, and their volumes can never be used with it again"
}
