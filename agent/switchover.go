// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handleSwitchover begins a switchover on the primary. Any other node forwards the request to the primary or, if no
// primary could switch over, to the raft leader.
func (m *Machine) handleSwitchover(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	p := m.peers.get(m.st.Primary())
	reachable := !m.electing() && p != nil && p.linked()
	serves := reachable && m.present(p) && p.status.Serving
	switch {
	case m.isPrimary() && (m.node.serving || !m.st.Paused):
		m.switchoverOnPrimary(from, r)
	case serves && from != m.opt.Self:
		refuse("there is a primary, " + string(p.name) + ", which the node that received the command cannot reach: run the command there")
	case from == m.opt.Self && (serves || (reachable && !m.st.Paused)):
		m.forward(p.inc, r)
	case m.electing():
		refuse("an election is open")
	case (reachable || m.isPrimary()) && m.now < m.epochAt+cluster.ServeDeadline:
		refuse(string(m.st.NameOf(m.st.Primary())) + " was elected a moment ago and is about to serve")
	case !m.st.Paused:
		refuse("no primary is reachable from " + string(m.opt.Name) + ", and automatic failover is on")
	case m.isRaftLeader() && m.handover.ends(m.epoch()):
		refuse("a switchover is in progress")
	case m.isRaftLeader():
		m.requestElection(from, r)
	case from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	default:
		refuse("no majority of the nodes is reachable from " + string(m.opt.Name))
	}
}

// switchoverOnPrimary validates an operator's request on the primary, and begins the switchover.
func (m *Machine) switchoverOnPrimary(from cluster.Incarnation, r cluster.Request) {
	target, why := m.chooseTarget(r.Target)
	if target == 0 {
		target = m.reconnectingTarget(r.Target)
	}
	switch {
	case m.handover.ends(m.epoch()):
		why = "a switchover is in progress"
	case !m.node.serving:
		why = "the primary is not serving yet"
	case target != 0:
		kind := handoverRequested
		if r.At != 0 {
			kind = handoverScheduled
		}
		m.handover.begin(m, handoverOrder{kind: kind, target: target, drain: time.Duration(r.DrainMS) * time.Millisecond, request: &r, from: from})
		return
	}
	m.refuse(from, r, why)
}
