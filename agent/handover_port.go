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
}

func (PortsSeen) event() {}

// PostgresPort is where the PostgreSQL of a node listens.
type PostgresPort struct {
	Node cluster.Incarnation
	Port int
}

type portHost interface {
	effects
	serves() bool
	admitsClients() bool
	leaderView() *cluster.LeaderView
	changeUnderWay(ignored change) change
	cheapestSuccessor(kind handoverKind, fits func(*peer) bool) (cluster.Incarnation, losses)
	lossesWithAnySuccessor(kind handoverKind) losses
	slotsSurviveOn(standby *cluster.Status) bool
	beginHandover(o handoverOrder)
}

// portJob watches this node's PostgreSQL port and those of the others.
type portJob struct {
	*core
	host portHost

	seen        PortsSeen     // the last one
	closedSince time.Duration // when all peers began to fail to connect to this node; zero: they do not
	isClosed    bool          // that has lasted for closedPortLimit

	primary closedPrimary
}

func (j *portJob) newEpoch() { j.primary = closedPrimary{} }

// PortsToTry returns the ports to which the shell should connect now. It asks every few seconds, and answers with PortsSeen.
func (m *Machine) PortsToTry(gateways []view.Gateway) []PostgresPort { return m.ports.toTry(gateways) }

func (j *portJob) toTry(gateways []view.Gateway) []PostgresPort {
	if j.st == nil {
		return nil
	}
	// If the primary's port seems closed, it matters whether its own connections succeed, and whose port is open.
	primary := j.st.Primary()
	triesAll := j.findsClosed(primary) || j.isClosedToAnyPeer(primary)
	triesPrimary := j.otherServes() && !slices.ContainsFunc(gateways, provesPath)

	var ports []PostgresPort
	if triesAll && j.isPrimary() {
		ports = append(ports, PostgresPort{Node: j.opt.Self, Port: j.opt.Port})
	}
	for _, p := range j.presentDataNodes() {
		if triesAll || j.findsClosed(p.inc) || (triesPrimary && p.inc == primary) {
			ports = append(ports, PostgresPort{Node: p.inc, Port: p.status.Port})
		}
	}
	return ports
}

// provesPath reports whether a gateway's new connections reach the primary.
func provesPath(g view.Gateway) bool { return g.Path.Port != 0 && g.Path.Failure == "" }

func (j *portJob) isClosedToAnyPeer(node cluster.Incarnation) bool {
	return j.anyMember(func(p *peer) bool { return j.present(p) && slices.Contains(p.status.ClosedPorts, node) })
}

// isClosedToAllPeers reports whether other data nodes are there, and none connects to this one.
func (j *portJob) isClosedToAllPeers() bool {
	connects := func(p *peer) bool { return !slices.Contains(p.status.ClosedPorts, j.opt.Self) }
	return j.isClosedToAnyPeer(j.opt.Self) && !slices.ContainsFunc(j.presentDataNodes(), connects)
}

func (j *portJob) findsClosed(node cluster.Incarnation) bool {
	return slices.Contains(j.seen.Closed, node)
}

// findsOpen reports whether this node has just connected to another, and no peer has failed to.
func (j *portJob) findsOpen(node cluster.Incarnation) bool {
	return slices.Contains(j.seen.Open, node) && !j.isClosedToAnyPeer(node)
}

// isClosedToAllGateways is also true if there is no gateway.
func (j *portJob) isClosedToAllGateways() bool {
	return !slices.ContainsFunc(j.seen.Gateways, func(g view.Gateway) bool { return g.Path.Unreachable != j.opt.Name })
}

func (j *portJob) step() {
	shouldListen := j.host.admitsClients() || j.pg.Streaming
	j.isClosed = j.timeCondition(&j.closedSince, shouldListen && j.isClosedToAllPeers()) >= closedPortLimit
	j.considerHandover()
}

func (j *portJob) addProblem(l *cluster.Problems) {
	if !j.isClosed {
		return
	}
	p := cluster.Problem{
		Code: "port_closed", Severity: cluster.SeverityError, Summary: "the other nodes cannot connect to its PostgreSQL",
		Remedy: fmt.Sprintf("Open port %d in the firewall of its machine", j.opt.Port), Command: j.primary.command,
	}
	if j.primary.obstacle != "" {
		p.Remedy += ". " + j.primary.obstacle
	}
	*l = append(*l, p)
}

// closedPrimary is what decides whether a primary to which nobody can connect hands over. It lasts for one epoch.
type closedPrimary struct {
	obstacle string // why it does not, as a sentence
	command  string // that overcomes it

	since    time.Duration // when all peers and gateways began to fail, while its own connections did not; zero: they do not
	closedAt time.Duration // when they last did; zero: not in this epoch
	isProven bool          // it has once served for the time of probation with an open port
	triedAt  time.Duration
}

func (j *portJob) considerHandover() {
	c := &j.primary
	c.obstacle, c.command = "", ""
	nobodyConnects := j.host.admitsClients() && j.closedSince != 0 && j.isClosedToAllGateways()
	closedFor := j.timeCondition(&c.since, nobodyConnects && !j.findsClosed(j.opt.Self))
	if !nobodyConnects {
		return
	}
	// A primary whose port was open for a while, the probation, has not just inherited its predecessor's fault.
	c.isProven = c.isProven || j.now >= max(c.closedAt, j.epochAt)+probation
	c.closedAt = j.now

	// If even the node itself cannot connect, the cause is not a firewall between the machines.
	connectsToItself := slices.Contains(j.seen.Open, j.opt.Self)
	isBusy := j.host.changeUnderWay(noChange) != noChange || j.tasks.foreground != nil
	if closedFor < closedPortLimit || !connectsToItself || !j.host.serves() || isBusy {
		return
	}
	order, lost := j.planHandover()
	switch {
	case order.target == 0 || !j.host.leaderView().OthersCouldServe():
		c.obstacle = "It stays the primary, because no other node with an open port could serve"
	case j.st.Paused:
		c.obstacle = "It stays the primary while failover is paused"
	case !c.isProven && j.followsTwoClosedPrimaries():
		c.obstacle = "It stays the primary, because the last two had the same fault"
	case lost != 0 && order.kind == handoverForCutOff: // a switchover needs a standby that streams
		c.obstacle, c.command = lost.objectionToFailover()
	case lost != 0:
		c.obstacle, c.command = lost.objection()
	case j.tryRepeatSince(&c.triedAt, closedHandoverRepeat):
		j.host.beginHandover(order)
	}
}

// followsTwoClosedPrimaries reports whether the fault seems to go wherever the primary goes, as a limit on the rate of
// connections would.
func (j *portJob) followsTwoClosedPrimaries() bool {
	last, earlier := j.st.ResignationBefore(j.epoch()), j.st.ResignationBefore(j.epoch()-1)
	return last == cluster.ResignationUnreachable && earlier == cluster.ResignationUnreachable
}

// planHandover returns the handover that would help, and what it would lose. Without one, the target is zero.
func (j *portJob) planHandover() (handoverOrder, losses) {
	isOpen := func(p *peer) bool { return j.findsOpen(p.inc) }
	if j.anyMember(func(p *peer) bool { return j.present(p) && p.status.Streaming }) {
		target, lost := j.host.cheapestSuccessor(handoverForClosedPort, isOpen)
		return handoverOrder{kind: handoverForClosedPort, target: target}, lost
	}

	// The replication connections have ended too, so no standby could get the WAL of a shutdown. The election then chooses
	// the successor, and every node that could win must be fit.
	order, lost := handoverOrder{kind: handoverForCutOff}, j.host.lossesWithAnySuccessor(handoverForCutOff)
	for _, p := range j.presentDataNodes() {
		if !p.status.Eligible {
			continue
		}
		if !isOpen(p) {
			return handoverOrder{}, 0
		}
		if !j.host.slotsSurviveOn(p.status) {
			lost |= lossOfSlots
		}
		order.target = p.inc
	}
	return order, lost
}
