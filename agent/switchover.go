// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum switchover` may be run on any node. This file finds the node that has to act on it, which is normally the
// primary: that chooses the target, and begins the handover (handover.go).
//
// The exception is a paused cluster whose primary does not serve. No election opens there by itself, and the primary
// cannot hand over. So the request goes to the raft leader, which opens one for the operator (PROTOCOL 5.1.g).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handleSwitchover acts on a request, forwards it or refuses it.
func (m *Machine) handleSwitchover(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	mayForward := from == m.opt.Self
	// These three are about another node, and false on the primary.
	primary := m.peers.get(m.st.Primary())
	primaryIsLinked := !m.electing() && primary != nil && primary.linked()
	primaryServes := primaryIsLinked && m.present(primary) && primary.status.Serving
	primaryDecides := primaryServes || (primaryIsLinked && !m.st.Paused)
	switch {
	case m.isPrimary() && (m.node.serving || !m.st.Paused):
		m.switchoverOnPrimary(from, r)
	case primaryDecides && mayForward:
		m.forward(primary.inc, r)
	case primaryServes:
		refuse("there is a primary, " + string(primary.name) +
			", which the node that received the command cannot reach: run the command there")

	// No primary serves, as far as this node knows.
	case m.electing():
		refuse("an election is open")
	case (primaryIsLinked || m.isPrimary()) && m.now < m.epochAt+cluster.ServeDeadline:
		refuse(string(m.st.NameOf(m.st.Primary())) + " was elected a moment ago and is about to serve")
	case !m.st.Paused:
		refuse("no primary is reachable from " + string(m.opt.Name) + ", and automatic failover is on")

	// And the cluster is paused.
	case m.isRaftLeader() && m.handover.ends(m.epoch()):
		refuse("a switchover is in progress")
	case m.isRaftLeader():
		m.requestElection(from, r)
	case mayForward && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	default:
		refuse("no majority of the nodes is reachable from " + string(m.opt.Name))
	}
}

// switchoverOnPrimary validates an operator's request on the primary, and begins the switchover.
func (m *Machine) switchoverOnPrimary(from cluster.Incarnation, r cluster.Request) {
	target, whyNoTarget := m.chooseTarget(r.Target)
	if target == 0 {
		target = m.reconnectingTarget(r.Target)
	}
	switch {
	case m.handover.ends(m.epoch()):
		m.refuse(from, r, "a switchover is in progress")
	case !m.node.serving:
		m.refuse(from, r, "the primary is not serving yet")
	case target == 0:
		m.refuse(from, r, whyNoTarget)
	default:
		kind := handoverRequested
		if r.At != 0 {
			kind = handoverScheduled
		}
		drain := time.Duration(r.DrainMS) * time.Millisecond
		m.handover.begin(m, handoverOrder{kind: kind, target: target, drain: drain, request: &r, from: from})
	}
}
