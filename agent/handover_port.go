// SPDX-License-Identifier: Apache-2.0

package agent

// A firewall may close PostgreSQL's port and leave the nodes' own port open. The lease then continues, and so may the
// replication connections that were there before, but no new client gets in. Only others can tell, so each node says in its
// status to whose port it cannot connect, and the primary hands over if they and the gateways agree (PROTOCOL 10.7 and 10.8).
//
// The test is TCP's handshake and not a login. The kernel completes a handshake even if PostgreSQL is overloaded or has no
// connection left, and another primary would cure neither.

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

const (
	closedPortLimit      = 30 * time.Second
	closedHandoverRepeat = time.Minute
)

// PortsSeen is the result of one TCP connection to each of the PortsToTry.
type PortsSeen struct {
	Open, Closed []cluster.Incarnation
	Gateways     []view.Gateway // that are linked to this node
	Unlogged     bool           // this node may have unlogged relations; only looked for if its own port was tried
}

func (PortsSeen) event() {}

// PostgresPort is where the PostgreSQL of a node listens.
type PostgresPort struct {
	Node cluster.Incarnation
	Port int
}

// PortsToTry returns the ports to which the shell should connect now. It asks every few seconds, and answers with PortsSeen.
func (m *Machine) PortsToTry(gateways []view.Gateway) []PostgresPort {
	if m.st == nil {
		return nil
	}
	// If the primary's port seems closed, it matters whether its own connections succeed, and whose port is open.
	primary := m.st.Primary()
	triesAll := m.ports.findsClosed(primary) || isClosedToAnyPeer(m, primary)
	triesPrimary := m.otherServes() && !slices.ContainsFunc(gateways, provesPath)

	var ports []PostgresPort
	if triesAll && m.isPrimary() {
		ports = append(ports, PostgresPort{Node: m.opt.Self, Port: m.opt.Port})
	}
	for _, p := range presentDataNodes(m) {
		if triesAll || m.ports.findsClosed(p.inc) || (triesPrimary && p.inc == primary) {
			ports = append(ports, PostgresPort{Node: p.inc, Port: p.status.Port})
		}
	}
	return ports
}

// provesPath reports whether a gateway's new connections reach the primary. One of 0.3.0 reports no path, and proves nothing.
func provesPath(g view.Gateway) bool { return g.Path.Port != 0 && g.Path.Failure == "" }

// presentDataNodes returns the other members that have a PostgreSQL, and have been heard lately.
func presentDataNodes(m *Machine) []*peer {
	var nodes []*peer
	for _, p := range m.peers {
		member := m.st.Member(p.inc)
		if member != nil && !member.Witness && m.present(p) {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

func isClosedToAnyPeer(m *Machine, node cluster.Incarnation) bool {
	return m.anyMember(func(p *peer) bool { return m.present(p) && slices.Contains(p.status.ClosedPorts, node) })
}

// isClosedToAllPeers reports whether other data nodes are there, and none connects to this one. An older version lists no
// closed ports, and so counts as one that connects.
func isClosedToAllPeers(m *Machine) bool {
	connects := func(p *peer) bool { return !slices.Contains(p.status.ClosedPorts, m.opt.Self) }
	return isClosedToAnyPeer(m, m.opt.Self) && !slices.ContainsFunc(presentDataNodes(m), connects)
}

// portWatch is what a node knows of its own PostgreSQL port and those of the others.
type portWatch struct {
	seen        PortsSeen     // the last one
	closedSince time.Duration // when all peers began to fail to connect to this node; zero: they do not
	isClosed    bool          // that has lasted for closedPortLimit
}

func (w *portWatch) findsClosed(node cluster.Incarnation) bool {
	return slices.Contains(w.seen.Closed, node)
}

// findsOpen reports whether this node has just connected to another, and no peer has failed to.
func (w *portWatch) findsOpen(m *Machine, node cluster.Incarnation) bool {
	return slices.Contains(w.seen.Open, node) && !isClosedToAnyPeer(m, node)
}

// isClosedToAllGateways is also true if there is no gateway. One of 0.3.0 never says that it fails.
func (w *portWatch) isClosedToAllGateways(self cluster.NodeName) bool {
	return !slices.ContainsFunc(w.seen.Gateways, func(g view.Gateway) bool { return g.Path.Unreachable != self })
}

func (w *portWatch) step(m *Machine) {
	shouldListen := m.node.serving || m.pg.Streaming
	w.isClosed = m.timeCondition(&w.closedSince, shouldListen && isClosedToAllPeers(m)) >= closedPortLimit
	m.node.closedPrimary.step(m, w)
}

func (w *portWatch) addProblem(l *cluster.Problems, port int, primary *closedPrimary) {
	if !w.isClosed {
		return
	}
	p := cluster.Problem{
		Code: "port_closed", Severity: cluster.SeverityError, Summary: "the other nodes cannot connect to its PostgreSQL",
		Remedy: fmt.Sprintf("Open port %d in the firewall of its machine", port), Command: primary.command,
	}
	if primary.obstacle != "" {
		p.Remedy += ". " + primary.obstacle
	}
	*l = append(*l, p)
}

// closedPrimary decides whether a primary to which nobody can connect hands over. It lasts for one epoch.
type closedPrimary struct {
	obstacle string // why it does not, as a sentence
	command  string // that overcomes it

	since    time.Duration // when all peers and gateways began to fail, while its own connections did not; zero: they do not
	closedAt time.Duration // when they last did; zero: not in this epoch
	isProven bool          // it has once served for the time of probation with an open port
	triedAt  time.Duration
}

func (c *closedPrimary) step(m *Machine, w *portWatch) {
	c.obstacle, c.command = "", ""
	nobodyConnects := m.node.serving && w.closedSince != 0 && w.isClosedToAllGateways(m.opt.Name)
	closedFor := m.timeCondition(&c.since, nobodyConnects && !w.findsClosed(m.opt.Self))
	if !nobodyConnects {
		return
	}
	// A primary whose port was open for a while, the probation, has not just inherited its predecessor's fault.
	c.isProven = c.isProven || m.now >= max(c.closedAt, m.epochAt)+probation
	c.closedAt = m.now

	// If even the node itself cannot connect, the cause is not a firewall between the machines.
	connectsToItself := slices.Contains(w.seen.Open, m.opt.Self)
	isBusy := m.changeInProgress() || m.tasks.foreground != nil || m.handover.phase != handoverNone
	if closedFor < closedPortLimit || !connectsToItself || !m.serves() || isBusy {
		return
	}
	order, lost := planClosedHandover(m, w)
	switch {
	case order.target == 0 || !m.leaderView().OthersCouldServe():
		c.obstacle = "It stays the primary, because no other node with an open port could serve"
	case m.st.Paused:
		c.obstacle = "It stays the primary while failover is paused"
	case !c.isProven && followsTwoClosedPrimaries(m):
		c.obstacle = "It stays the primary, because the last two had the same fault"
	case lost != 0 && order.kind == handoverForCutOff: // a switchover needs a standby that streams
		c.obstacle, c.command = lost.objectionToFailover()
	case lost != 0:
		c.obstacle, c.command = lost.objection()
	case m.tryRepeatSince(&c.triedAt, closedHandoverRepeat):
		m.handover.begin(m, order)
	}
}

// followsTwoClosedPrimaries reports whether the fault seems to go wherever the primary goes, as a limit on the rate of
// connections would.
func followsTwoClosedPrimaries(m *Machine) bool {
	return m.st.BeganByHandover(m.epoch(), cluster.WasUnreachable) && m.st.BeganByHandover(m.epoch()-1, cluster.WasUnreachable)
}

// planClosedHandover returns the handover that would help, and what it would lose. Without one, the target is zero.
func planClosedHandover(m *Machine, w *portWatch) (handoverOrder, losses) {
	isOpen := func(p *peer) bool { return w.findsOpen(m, p.inc) }
	if m.anyMember(func(p *peer) bool { return m.present(p) && p.status.Streaming }) {
		target, lost := m.cheapestSuccessor(handoverForClosedPort, isOpen)
		return handoverOrder{kind: handoverForClosedPort, target: target}, lost
	}

	// The replication connections have ended too, so no standby could get the WAL of a shutdown. The election then chooses
	// the successor, and every node that could win must be fit.
	order, lost := handoverOrder{kind: handoverForCutOff}, m.lossesWithAnySuccessor(handoverForCutOff)
	for _, p := range presentDataNodes(m) {
		if !p.status.Eligible {
			continue
		}
		if !isOpen(p) {
			return handoverOrder{}, 0
		}
		if !m.slots.surviveOn(p.status) {
			lost |= lossOfSlots
		}
		order.target = p.inc
	}
	return order, lost
}
