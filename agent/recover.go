// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// recoverStep reads the end of WAL if it is unknown, and then carries out a pending recover request.
func (m *Machine) recoverStep() {
	o := m.requests.recovery
	if o == nil {
		return
	}
	if s := m.Status(); s.Known || s.Holds == cluster.HoldsDiscontinued || m.otherDataToRecover() != "" || m.now > o.began+requestTimeout {
		m.requests.recovery = nil
		m.handleRecover(o.from, o.Request, &s)
	} else if m.tasks.foreground == nil && !m.pg.Running {
		m.runTask(Task{Kind: TaskInspect, Limit: 10 * time.Second})
	} else if m.outdated() { // it has missed the election, whose fence would have read the end of its WAL
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
	}
}

// handleRecover starts a new cluster with this node alone (PROTOCOL 9.10). Without the old cluster's id it only reports
// what would be lost.
func (m *Machine) handleRecover(from cluster.Incarnation, r cluster.Request, me *cluster.Status) {
	other := m.otherDataToRecover()
	if other != "" { // any node with the data in use is the better choice
		me.Eligible, me.Known, me.Position = true, true, cluster.Position{}
	}
	if me.Holds == cluster.HoldsDiscontinued { // and so is any whose WAL is sound
		me.Known, me.Position = true, cluster.Position{}
	}
	why := m.whyNotRecover(me)
	switch {
	case from != m.opt.Self:
		m.refuse(from, r, "run this command on the node that is to continue alone")
	case why != "":
		m.refuse(from, r, why)
	case r.Old == "":
		text := cluster.BackupsFirst + ". " + m.describeRecoveryLoss(me.Position, other)
		m.answer(from, r.ID, toConfirm(done(text+". "+splitBrainWarning+". Nothing was done yet. To do it: pgquorum recover "+m.st.ClusterID)))
	case r.Old != m.st.ClusterID:
		m.refuse(from, r, "the id of this cluster is "+m.st.ClusterID+", not "+r.Old)
	default:
		id := sha256.Sum256(fmt.Append(nil, m.st.ClusterID, m.opt.Self, m.opt.Boot))
		st := m.st.Recover(m.opt.Self, hex.EncodeToString(id[:16]))
		if other == cluster.CauseRecovery {
			st = m.st.RecoverSuperseded(m.opt.Self, st.ClusterID, m.node.system, m.node.lineage)
		} else if other != "" {
			st.Election.Cause, st.Election.Target = other, m.opt.Self
		}
		answer := done(string(m.opt.Name) + " continues alone. Its container exits now; start it again unless a restart policy does")
		answer.ID = r.ID
		m.emit(Recover{State: st, Response: answer})
	}
}

// otherDataToRecover returns the cause of the election in which this node can win, if it has only other data than the
// cluster's present one (PROTOCOL 20.10, 20.14). Otherwise it returns "".
func (m *Machine) otherDataToRecover() cluster.Cause {
	switch holds := m.holding(); {
	case holds != "" && m.mayRollBack():
		return m.st.WayBack.UndoCause()
	case holds == cluster.HoldsUpgraded:
		return cluster.CauseUpgrade
	case holds == cluster.HoldsSuperseded && m.node.knowsEnd() && !m.opt.Learner && m.opt.Priority > 0:
		return cluster.CauseRecovery
	}
	return ""
}

// whyNotRecover returns why this node may not start a new cluster alone, or "".
func (m *Machine) whyNotRecover(self *cluster.Status) string {
	name, me := string(m.opt.Name), m.st.Member(m.opt.Self)
	v := m.View()
	linked, mismatch := v.Reachable(), v.MismatchAdvice()
	switch {
	case m.removalReason() != "":
		return m.removalReason()
	case mismatch != "":
		return mismatch
	case m.st.HasMajority(linked):
		return "a majority of the nodes is reachable: " + cmp.Or(v.OtherDataAdvice(), "see pgquorum status, and pgquorum failover")
	case m.st.Phase == cluster.PhaseBlank:
		return "this cluster has no data yet"
	case me == nil || me.Quarantined:
		return name + " is not a member of the cluster any more"
	case !self.Eligible:
		return name + " cannot be the primary: " + self.WhyNot
	case !self.Known:
		return name + " does not know yet which commits it has: if this persists, restart its container"
	}
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		switch {
		case mb == nil || mb.Witness || mb.Learner || !p.linked(): // these cannot continue alone
		case m.present(p) && p.status.Holds == cluster.HoldsSuperseded: // it has no commit of the present data
		case m.present(p) && p.status.Holds == cluster.HoldsDiscontinued: // its position proves no commit
		case !m.present(p) || !p.status.Known:
			return string(mb.Name) + " is reachable too, and does not report which commits it has"
		case p.status.Position.Compare(self.Position) > 0:
			return string(mb.Name) + " is reachable too, and has newer commits: run the command there"
		}
	}
	return ""
}

// describeRecoveryLoss describes what a recovery loses.
func (m *Machine) describeRecoveryLoss(end cluster.Position, other cluster.Cause) string {
	const alone = "%s would continue alone, as a new cluster, with %s. The volumes of the others can never be used with it again"
	if other.Undoes() {
		return fmt.Sprintf(alone, m.opt.Name, "the data from before the "+string(m.st.WayBack.Op())+": everything written since is lost")
	}
	if other == cluster.CauseUpgrade {
		return fmt.Sprintf(alone, m.opt.Name, "the data that it has upgraded: only commits made on other nodes since then are lost")
	}
	if other == cluster.CauseRecovery {
		return fmt.Sprintf(alone, m.opt.Name, "the data that it had before the last upgrade, restore or --undo: everything written since is lost")
	}
	if m.holding() == cluster.HoldsDiscontinued {
		return fmt.Sprintf(alone, m.opt.Name, "data whose WAL was reset or has lost its end: it may lack any commit, and its tables may be damaged")
	}
	var others []string
	for _, mb := range m.st.Members {
		if mb.Inc != m.opt.Self {
			others = append(others, string(mb.Name))
		}
	}
	text := fmt.Sprintf("%s would continue alone, as a new cluster, with the commits that it has, up to %s", m.opt.Name, end.LSN)
	if n := cluster.LostBytes([]cluster.Report{{PrimaryEnd: m.node.primaryEnd}}, end); n > 0 {
		text += fmt.Sprintf(", which is at least %s of WAL less than the last primary had", cluster.ApproxSize(n))
	}
	for _, p := range m.peers {
		if mb := m.st.Member(p.inc); mb != nil && mb.Learner && m.present(p) && (!p.status.Known || p.status.Position.Compare(end) > 0) {
			text += ". The read replica " + string(mb.Name) + " may have newer commits, and cannot continue alone: save its data first"
		}
	}
	return text + ". Commits that only " + strings.Join(others, " or ") + " had are lost, and their volumes can never be used with it again"
}

// splitBrainWarning warns of what a node cannot see: it may itself be the partitioned one.
const splitBrainWarning = "First make sure that the others are off and stay off: if they are only unreachable, two databases would accept writes"
