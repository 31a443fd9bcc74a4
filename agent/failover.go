// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum failover` replaces a primary without its help, where a switchover would need it. The request goes to the
// raft leader, which opens an ordinary election, or joins the one that is open. The operator gets an answer when the next
// primary serves. Until then the request is kept in m.handover, like that of a switchover.
//
// The command is also the way out of an election that cannot end, because the nodes that may have the last commits are
// missing. It then shows what would be lost, and goes on only with --may-lose-commits (PROTOCOL 5.9).

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handleFailover has the raft leader elect another primary without a switchover.
func (m *Machine) handleFailover(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	mayForward := from == m.opt.Self && m.raftLeader != 0 // a request is forwarded at most once
	switch {
	case !m.isRaftLeader() && mayForward:
		m.forward(m.raftLeader, r)
	case !m.isRaftLeader():
		refuse(cmp.Or(m.View().QuorumAdvice(), "no majority of the nodes is reachable from "+string(m.opt.Name)))
	case m.otherRequestBarsFailover():
		refuse("a change of primary is in progress")
	case m.primaryServes() && !m.leaderView().OthersCouldServe():
		refuse("no other node can take over from " + string(m.st.NameOf(m.st.Primary())) + ", which is serving")
	case m.electing():
		// If somebody still waits for an upgrade or a restore, this request takes the place of theirs.
		m.handover.answer(m, unknown("an operator has requested a failover meanwhile: see pgquorum status"))
		m.handover.awaitElection(m, handoverOrder{kind: handoverByElection, request: &r, from: from})
	default:
		m.requestElection(from, r)
	}
}

// otherRequestBarsFailover reports whether another operator waits for a change of primary. That does not count in the
// election of an upgrade or a restore, which may be stuck without a failover.
func (m *Machine) otherRequestBarsFailover() bool {
	h := &m.handover
	if h.request == nil {
		return false
	}
	replacesData := h.kind == handoverForUpgrade || h.request.Op == cluster.OpRestore
	return !replacesData || !m.electing()
}

// primaryServes reports whether the primary serves clients, be it this node or a peer that was heard lately.
func (m *Machine) primaryServes() bool {
	if m.electing() {
		return false
	}
	p := m.peers.get(m.st.Primary())
	return m.serves() || (m.present(p) && p.status.Serving)
}

// requestElection makes this raft leader open an election for an operator, as if the primary had resigned. Such an
// election also begins while failover is paused (PROTOCOL 5.1.d), so a switchover uses it too if no primary serves then.
func (m *Machine) requestElection(from cluster.Incarnation, r cluster.Request) {
	var target cluster.Incarnation // zero: the election chooses
	if r.Target != "" {
		mb := m.st.MemberNamed(r.Target)
		if why := m.whyNotCandidate(mb); why != "" {
			m.refuse(from, r, string(r.Target)+" cannot take over: "+why)
			return
		}
		target = mb.Inc
	}
	m.handover.awaitElection(m, handoverOrder{kind: handoverByElection, target: target, request: &r, from: from})
	m.leader.down = &cluster.PgDown{
		Epoch: m.epoch(), Why: "an operator requested an election", Cause: cluster.CauseOperator, Target: target,
	}
}

// whyNotCandidate returns why the member that an operator has named could not win, or "". It is nil if there is none.
func (m *Machine) whyNotCandidate(mb *cluster.Member) string {
	switch {
	case mb == nil:
		return "not a member of this cluster"
	case !m.st.InSets(mb.Inc):
		return "not in the set of synchronous nodes"
	case mb.Inc == m.opt.Self:
		return ""
	}
	if p := m.peers.get(mb.Inc); p == nil || !p.linked() {
		return "not reachable"
	}
	return ""
}

// dataLossPromptDelay is how long an election may take before an operator is asked to accept the loss of commits.
const dataLossPromptDelay = time.Second

// decideDataLoss handles a requested failover whose election does not end by itself. If it could end by giving up
// commits, it does so with --may-lose-commits. Without that flag the command fails, and the election goes on waiting.
func (m *Machine) decideDataLoss() {
	h := &m.handover
	failoverRequested := h.request != nil && h.request.Op == cluster.OpFailover
	electionIsSlow := m.electing() && m.now >= m.phaseAt+dataLossPromptDelay
	if !failoverRequested || !electionIsSlow || !m.isRaftLeader() {
		return
	}
	leader := m.leaderView()
	loss := leader.Loss()
	switch {
	case loss == "":
		// Perhaps no reachable node has the present data at all, and the advice names another command. But in the election
		// of an upgrade, a failover can still elect the upgraded data (PROTOCOL 20.10).
		advice := m.View().OtherDataAdvice()
		if advice != "" && m.st.Election.Cause != cluster.CauseUpgrade {
			h.phase = handoverNone
			h.answer(m, failed(advice))
		}
	case h.request.MayLose:
		m.leader.force = true
	case leader.AwaitsReports(): // the election may yet end without a loss, so the operator is not asked
	default:
		h.phase = handoverNone
		h.answer(m, toConfirm(failed(loss+". Are the others permanently lost? "+cluster.BackupsFirst+
			". Otherwise: pgquorum failover --may-lose-commits. After that, no restore brings these commits back")))
	}
}
