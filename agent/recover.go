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
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// splitBrainWarning warns of what a node cannot see: it may itself be the partitioned one.
const splitBrainWarning = "First make sure that the others are off and stay off: " +
	"if they are only unreachable, two databases would accept writes"

type recoverHost interface {
	effects
	Status() cluster.Status
	View() *view.View
	removalReason() string
	outdated() bool
	holding() cluster.Holding
	mayRollBack() bool
	survivorData() survivorData
}

// survivorData is what a recovery needs to know of this node's data directory.
type survivorData struct {
	system     cluster.SystemID
	lineage    cluster.History
	knowsEnd   bool             // of its WAL
	primaryEnd cluster.Position // how far the last primary is known to have written
}

// recoverJob founds a new cluster from this node's data.
type recoverJob struct {
	*core
	host recoverHost

	request *pendingRequest // waits until this node knows its end of WAL; nil: none
}

// handle keeps a request until this node knows which commits it has.
func (j *recoverJob) handle(from cluster.Incarnation, r cluster.Request) {
	if j.request != nil {
		j.host.refuse(from, r, "another recover command is in progress")
		return
	}
	j.request = &pendingRequest{Request: r, from: from, began: j.now}
}

// step reads the end of WAL if it is unknown, and then carries out a pending recover request.
func (j *recoverJob) step() {
	r := j.request
	if r == nil {
		return
	}
	self := j.host.Status()
	// Known means that the end of WAL has been read. Discontinued WAL was reset or has lost its end.
	knowsItsData := self.Known || self.Holds == cluster.HoldsDiscontinued || j.otherDataToRecover() != ""
	switch {
	case knowsItsData || j.now > r.began+requestTimeout:
		j.request = nil
		j.carryOut(r.from, r.Request, &self)
	case j.tasks.foreground == nil && !j.pg.Running:
		j.host.runTask(Task{Kind: TaskInspect, Limit: 10 * time.Second})
	case j.host.outdated(): // it has missed the election that replaced the data, which would have read the end of its WAL
		j.host.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
	}
}

// carryOut starts a new cluster with this node alone. Without the old cluster's id it only reports what would be
// lost. self is this node's status, which it changes.
func (j *recoverJob) carryOut(from cluster.Incarnation, r cluster.Request, self *cluster.Status) {
	// Other data than the cluster's present one, or WAL that was reset or has lost its end, is a last resort. It counts
	// as the lowest position, so that any reachable node with sound data is the better choice.
	otherData := j.otherDataToRecover()
	if otherData != "" {
		self.Eligible = true
	}
	if otherData != "" || self.Holds == cluster.HoldsDiscontinued {
		self.Known, self.Position = true, cluster.Position{}
	}
	why := j.whyNot(self)
	switch {
	case from != j.opt.Self:
		j.host.refuse(from, r, "run this command on the node that is to continue alone")
	case why != "":
		j.host.refuse(from, r, why)
	case r.Old == "":
		text := cluster.BackupsFirst + ". " + j.describeLoss(self.Position, otherData) + ". " +
			splitBrainWarning + ". Nothing was done yet. To do it: pgquorum recover " + j.st.ClusterID
		j.host.answer(from, r.ID, toConfirm(done(text)))
	case r.Old != j.st.ClusterID:
		j.host.refuse(from, r, "the id of this cluster is "+j.st.ClusterID+", not "+r.Old)
	default:
		answer := done(string(j.opt.Name) + " continues alone. Its container exits now; " +
			"start it again unless a restart policy does")
		answer.ID = r.ID
		j.host.emit(Recover{State: j.recoveredState(otherData), Response: answer})
	}
}

// recoveredState is the first state of the new cluster. It has an open election, which only this node can win.
func (j *recoverJob) recoveredState(otherData cluster.Cause) *cluster.State {
	// The machine draws no random numbers, but the id of the boot is one.
	hash := sha256.Sum256(fmt.Append(nil, j.st.ClusterID, j.opt.Self, j.opt.Boot))
	id := hex.EncodeToString(hash[:16])
	if otherData == cluster.CauseRecovery {
		data := j.host.survivorData()
		return j.st.RecoverSuperseded(j.opt.Self, id, data.system, data.lineage)
	}
	st := j.st.Recover(j.opt.Self, id)
	if otherData != "" {
		st.Election.Cause, st.Election.Target = otherData, j.opt.Self
	}
	return st
}

// otherDataToRecover is for a node that lacks the cluster's present data, but has other data from an upgrade or a
// restore. It returns the cause of the election in which that data can win, or else "" (PROTOCOL 20.10, 20.14).
func (j *recoverJob) otherDataToRecover() cluster.Cause {
	holds := j.host.holding()
	mayBePrimary := !j.opt.Learner && j.opt.Priority > 0
	switch {
	case holds != "" && j.host.mayRollBack(): // the copy that it keeps for --undo
		return j.st.WayBack.UndoCause()
	case holds == cluster.HoldsUpgraded: // the result of a pg_upgrade with which no epoch has begun
		return cluster.CauseUpgrade
	case holds == cluster.HoldsSuperseded && j.host.survivorData().knowsEnd && mayBePrimary: // data that no clone has replaced yet
		return cluster.CauseRecovery
	}
	return ""
}

// whyNot returns why this node may not start a new cluster alone, or "".
func (j *recoverJob) whyNot(self *cluster.Status) string {
	name := string(j.opt.Name)
	member := j.st.Member(j.opt.Self)
	v := j.host.View()
	mismatch := v.MismatchAdvice()
	switch {
	case j.host.removalReason() != "":
		return j.host.removalReason()
	case mismatch != "": // other nodes answer, and only refuse to link
		return mismatch
	case j.st.HasMajority(v.Reachable()):
		return "a majority of the nodes is reachable: " +
			cmp.Or(v.OtherDataAdvice(), "see pgquorum status, and pgquorum failover")
	case j.st.Phase == cluster.PhaseBlank:
		return "this cluster has no data yet"
	case member == nil || member.Quarantined:
		return name + " is not a member of the cluster any more"
	case !self.Eligible:
		return name + " cannot be the primary: " + self.WhyNot
	case !self.Known:
		return name + " does not know yet which commits it has: if this persists, restart its container"
	}
	for _, p := range j.peers {
		if why := j.whyPeerMayBeBetter(p, self.Position); why != "" {
			return why
		}
	}
	return ""
}

// whyPeerMayBeBetter returns why p may be a better survivor than this node, whose WAL ends at end, or "".
func (j *recoverJob) whyPeerMayBeBetter(p *peer, end cluster.Position) string {
	mb := j.st.Member(p.inc)
	canContinueAlone := mb != nil && !mb.Witness && !mb.Learner
	if !canContinueAlone || !p.linked() {
		return ""
	}
	switch {
	case j.present(p) && p.status.Holds == cluster.HoldsSuperseded: // it has no commit of the present data
	case j.present(p) && p.status.Holds == cluster.HoldsDiscontinued: // its position proves no commit
	case !j.present(p) || !p.status.Known:
		return string(mb.Name) + " is reachable too, and does not report which commits it has"
	case p.status.Position.Compare(end) > 0:
		return string(mb.Name) + " is reachable too, and has newer commits: run the command there"
	}
	return ""
}

// describeLoss describes what a recovery loses.
func (j *recoverJob) describeLoss(end cluster.Position, otherData cluster.Cause) string {
	var data string
	switch {
	case otherData.Undoes():
		data = "the data from before the " + string(j.st.WayBack.Op()) + ": everything written since is lost"
	case otherData == cluster.CauseUpgrade:
		data = "the data that it has upgraded: only commits made on other nodes since then are lost"
	case otherData == cluster.CauseRecovery:
		data = "the data that it had before the last upgrade, restore or --undo: everything written since is lost"
	case j.host.holding() == cluster.HoldsDiscontinued:
		data = "data whose WAL was reset or has lost its end: it may lack any commit, and its tables may be damaged"
	default:
		return j.describeLostCommits(end)
	}
	return fmt.Sprintf("%s would continue alone, as a new cluster, with %s. "+
		"The volumes of the others can never be used with it again", j.opt.Name, data)
}

// describeLostCommits describes the loss of a survivor that has the cluster's present data, with WAL up to end.
func (j *recoverJob) describeLostCommits(end cluster.Position) string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s would continue alone, as a new cluster, with the commits that it has, up to %s",
		j.opt.Name, end.LSN)
	if n := cluster.LostBytes([]cluster.Report{{PrimaryEnd: j.host.survivorData().primaryEnd}}, end); n > 0 {
		fmt.Fprintf(&text, ", which is at least %s of WAL less than the last primary had", bytesize.Format(n))
	}
	for _, p := range j.peers {
		mb := j.st.Member(p.inc)
		if mb == nil || !mb.Learner || !j.present(p) {
			continue
		}
		if !p.status.Known || p.status.Position.Compare(end) > 0 {
			text.WriteString(". The read replica " + string(mb.Name) +
				" may have newer commits, and cannot continue alone: save its data first")
		}
	}
	var others []string
	for _, mb := range j.st.Members {
		if mb.Inc != j.opt.Self {
			others = append(others, string(mb.Name))
		}
	}
	return text.String() + ". Commits that only " + strings.Join(others, " or ") +
		" had are lost, and their volumes can never be used with it again"
}
