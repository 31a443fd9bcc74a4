// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handleFailover has the raft leader elect another primary without a switchover (PROTOCOL 5.9).
func (m *Machine) handleFailover(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	p := m.peers.get(m.st.Primary())
	serves := !m.electing() && (m.serves() || (p != nil && m.present(p) && p.status.Serving))
	switch {
	case !m.isRaftLeader() && from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	case !m.isRaftLeader():
		refuse(cmp.Or(m.View().QuorumAdvice(), "no majority of the nodes is reachable from "+string(m.opt.Name)))
	case m.handover.request != nil && ((m.handover.kind != handoverForUpgrade && m.handover.request.Op != cluster.OpRestore) || !m.electing()):
		refuse("a change of primary is in progress")
	case serves && !m.leaderView().OthersCouldServe():
		refuse("no other node can take over from " + string(m.st.NameOf(m.st.Primary())) + ", which is serving")
	case m.electing():
		m.handover.answer(m, unknown("an operator has requested a failover meanwhile: see pgquorum status")) // of an upgrade
		m.handover.awaitElection(m, handoverOrder{kind: handoverByElection, request: &r, from: from})
	default:
		m.requestElection(from, r)
	}
}

// requestElection has the raft leader elect another primary. That is for a paused cluster whose primary does not serve:
// only an operator may begin such an election (PROTOCOL 5.1.d).
func (m *Machine) requestElection(from cluster.Incarnation, r cluster.Request) {
	var target cluster.Incarnation
	if r.Target != "" {
		mb := m.st.MemberNamed(r.Target)
		why := ""
		switch {
		case mb == nil:
			why = "not a member of this cluster"
		case !m.st.InSets(mb.Inc):
			why = "not in the set of synchronous nodes"
		case mb.Inc != m.opt.Self && (m.peers.get(mb.Inc) == nil || !m.peers.get(mb.Inc).linked()):
			why = "not reachable"
		default:
			target = mb.Inc
		}
		if why != "" {
			m.refuse(from, r, string(r.Target)+" cannot take over: "+why)
			return
		}
	}
	m.handover.awaitElection(m, handoverOrder{kind: handoverByElection, target: target, request: &r, from: from})
	m.leader.down = &cluster.PgDown{Epoch: m.epoch(), Why: "an operator requested an election", Cause: cluster.CauseOperator, Target: target}
}

// dataLossPromptDelay is how long an election may take before an operator is asked to accept the loss of commits.
const dataLossPromptDelay = time.Second

// decideDataLoss handles a requested failover that cannot end without losing commits. It proceeds only with
// --may-lose-commits.
func (m *Machine) decideDataLoss() {
	h := &m.handover
	if h.request == nil || h.request.Op != cluster.OpFailover || !m.isRaftLeader() || !m.electing() || m.now < m.phaseAt+dataLossPromptDelay {
		return
	}
	loss := m.leaderView().Loss()
	switch {
	case loss == "":
		if advice := m.View().OtherDataAdvice(); advice != "" && m.st.Election.Cause != cluster.CauseUpgrade { // there a failover works (PROTOCOL 20.10)
			h.phase = handoverNone
			m.handover.answer(m, failed(advice))
		}
	case h.request.MayLose:
		m.leader.force = true
	default:
		h.phase = handoverNone
		m.handover.answer(m, toConfirm(failed(loss+". Are the others permanently lost? "+cluster.BackupsFirst+". Otherwise: pgquorum failover --may-lose-commits. After that, no restore brings these commits back")))
	}
}
