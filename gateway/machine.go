// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// Takes each client through these steps:
//
//  1. It waits in the queue of its port until there is a server, and few enough others are logging in.
//  2. The gateway connects to that server.
//  3. It sends the server's node a "probe", and waits for an update that answers it. The node's last report may be old,
//     so only this shows that the server still had its role after the connection was made.
//  4. The client's bytes are forwarded, until it leaves or its server is obsolete, as when a node reports a later
//     epoch. Each change of primary increments the epoch.
//
// Before step 4 nothing has been sent, so a client can go back to the queue. One with a "spare", a connection that has
// logged in at the server before its promotion, skips the queue. A "reader" is a client of the read port.

// Machine is the gateway's state machine. It decides which server a client gets, who waits, and which connections end.
// It has no clock and does no I/O, so the simulator runs it too.
type Machine struct {
	routingTable
	clients    map[ClientID]*clientState
	queues     [numPorts]waitQueue // clients waiting for a server
	backlog    map[PortKind]bool   // a backlog built up while no server was available
	starved    [numPorts]bool      // the latest login found its server slow
	connecting map[ClientID]bool   // clients that are connecting or logging in
	spared     []ClientID          // clients that wait for the promotion of their spare's server, in no queue
}

// ClientID identifies a client. IDs increase in order of arrival.
type ClientID uint64

// clientState is the state of a client that has sent its startup packet.
type clientState struct {
	port       PortKind
	from       string // its address
	phase      phase
	to         Target
	try        int              // number of the latest dial
	probe      uint64           // the probe that its node must answer
	failedNode cluster.NodeName // the last node that it could not reach
	spares     []Target         // see ClientArrived
	reader     readerKind
	snapshots  []exportedSnapshot // see ClientArrived
}

type phase uint8

const (
	phaseQueued     phase = iota // for a server
	phaseDialling                // the server is being dialled
	phaseProbing                 // connected; the node must confirm that it still serves
	phaseForwarding              // the client's bytes are forwarded
)

// Limits on concurrent logins per port. A login costs Postgres milliseconds of CPU. If the whole backlog logged in at
// once after a failover, even the first client would be served late, and so would the cluster's own connections.
const (
	maxConnecting          = 32
	maxConnectingInBacklog = 6 // until the backlog is cleared, and while the server is starved
)

// Event is an input of a Machine.
//
// A "link" is the gateway's control connection to a node, on which that sends "updates" about its role.
type Event interface{ event() }

// The events. Those about a client that the machine no longer knows are ignored.
type (
	// NodeKnown reports a node that the gateway dials. Silent means that it has not reported its cluster for long.
	NodeKnown struct {
		Node   cluster.NodeName
		Silent bool
	}
	// NodeRemoved reports that the gateway no longer dials a node.
	NodeRemoved struct{ Node cluster.NodeName }
	// LinkUp reports a new link, on which no update has arrived yet.
	LinkUp struct {
		Node cluster.NodeName
		Link uint64 // unique per link
		Host string // the link's remote address
	}
	// LinkDown reports the end of a link.
	LinkDown struct {
		Node cluster.NodeName
		Link uint64
	}
	// NodeTimedOut reports a node that has been unlinked for as long as clients wait.
	NodeTimedOut struct{ Node cluster.NodeName }
	// UpdateReceived carries a node's update.
	UpdateReceived struct {
		Node cluster.NodeName
		Link uint64
		News NodeUpdate
	}
	// ClientArrived reports a new client's startup packet.
	ClientArrived struct {
		Client ClientID
		Door   PortKind // the port at which it has arrived
		From   string
		Spares *[]Target // where it has logged in already; may be nil
		Spare  Target    // one more of Spares, unless it is zero

		reader    readerKind
		snapshots *[]exportedSnapshot // that it may come to import, newest first; a pointer keeps the event comparable
	}
	// Connected reports that a Dial succeeded.
	Connected struct {
		Client ClientID
		Try    int // as in Dial
	}
	// DialFailed reports that a Dial failed.
	DialFailed struct {
		Client ClientID
		Try    int
	}
	// ServerResponded reports the server's first response to a forwarded client.
	ServerResponded struct {
		Client  ClientID
		Starved bool // it took so long that the server must be short of CPU
	}
	// LoginFinished reports that a forwarded client has probably logged in, or is taking too long.
	LoginFinished struct{ Client ClientID }
	// ClientLeft reports a client that has disconnected or timed out.
	ClientLeft struct{ Client ClientID }
)

func (NodeKnown) event()       {}
func (NodeRemoved) event()     {}
func (LinkUp) event()          {}
func (LinkDown) event()        {}
func (NodeTimedOut) event()    {}
func (UpdateReceived) event()  {}
func (ClientArrived) event()   {}
func (Connected) event()       {}
func (DialFailed) event()      {}
func (ServerResponded) event() {}
func (LoginFinished) event()   {}
func (ClientLeft) event()      {}

// Action is an output of a Machine.
type Action interface{ action() }

// The actions.
type (
	// Dial connects to a server for a client. The result is an event with the same Try.
	Dial struct {
		Client ClientID
		Try    int // distinguishes the dials for one client
		To     Target
		Spare  bool // the client's spare there is that connection; if it is gone, the dial fails
	}
	// AbortDial closes the server connection or aborts the dial. Nothing was forwarded yet, and the client waits again.
	AbortDial struct{ Client ClientID }
	// Probe asks a node to confirm that it still serves.
	Probe struct {
		Link     uint64
		Question uint64
	}
	// Forward starts forwarding the client's bytes, beginning with its startup packet.
	Forward struct{ Client ClientID }
	// Disconnect ends a connection. Responses already received are delivered first.
	Disconnect struct {
		Client ClientID
		Abort  bool // the server may be alive, so unsent data must never reach it
	}
)

func (Dial) action()       {}
func (AbortDial) action()  {}
func (Probe) action()      {}
func (Forward) action()    {}
func (Disconnect) action() {}

// NewMachine returns a machine that knows no node yet.
func NewMachine() *Machine {
	m := &Machine{routingTable: newRoutingTable(), clients: map[ClientID]*clientState{}, backlog: map[PortKind]bool{}, connecting: map[ClientID]bool{}}
	for d := range m.queues {
		m.queues[d].byAddress = map[string][]ClientID{}
	}
	return m
}

// Step processes one event, and returns the resulting actions.
func (m *Machine) Step(e Event) []Action {
	var out []Action
	// chosen is the cluster that clients are routed to: nodes disagree if one has a volume of another cluster. known
	// has the nodes that the gateway dials, and is false for one that has long been silent, which that choice does not
	// wait for.
	ours := m.chosen
	switch e := e.(type) {
	case NodeKnown:
		if _, known := m.known[e.Node]; known || !e.Silent { // otherwise it was removed already
			m.known[e.Node] = !e.Silent
		}
		m.chooseCluster()
	case NodeRemoved:
		delete(m.known, e.Node)
		m.chooseCluster()
	case LinkUp:
		m.addLink(e.Node, e.Link, e.Host)
	case LinkDown:
		m.removeLink(e.Node, e.Link)
		out = m.endObsolete(out)
	case NodeTimedOut:
		// Its Postgres may be alive behind a broken network, so the connections are aborted.
		out = m.endIf(out, true, func(c *clientState) bool { return c.to.Node == e.Node })
	case UpdateReceived:
		epoch := m.latestEpoch[e.News.Cluster]
		if !m.applyUpdate(e.Node, e.Link, e.News) {
			return nil
		}
		if m.latestEpoch[e.News.Cluster] != epoch {
			out = m.endObsolete(out)
		}
		// A standby is stale if it lags more than the configured limit. A relayed reader, whose bytes are only copied,
		// cannot be moved off it like a kept one, whose session the gateway tracks. So it is disconnected.
		if e.News.Standby.LagS > 0 && m.isStale(m.target(e.Node, true)) { // kept readers leave between transactions
			out = m.endIf(out, false, func(c *clientState) bool { return c.reader == relayedReader && m.isStale(c.to) })
		}
	case ClientArrived:
		m.addClient(e)
	default:
		return m.assignServers(m.clientStep(nil, e))
	}
	if m.chosen != ours {
		out = m.endObsolete(out)
	}
	return m.assignServers(m.checkConnecting(out))
}

func (m *Machine) addClient(e ClientArrived) {
	c := &clientState{port: e.Door, from: e.From, reader: e.reader}
	if e.snapshots != nil {
		c.snapshots = *e.snapshots
	}
	if e.Spare != (Target{}) {
		c.spares = []Target{e.Spare}
	}
	if e.Spares != nil {
		c.spares = append(c.spares, *e.Spares...)
	}
	m.clients[e.Client] = c
	if len(c.spares) == 0 {
		m.queues[e.Door].add(e.Client, e.From)
	} else {
		m.spared = append(m.spared, e.Client)
	}
}

// assignSpares lets clients pass the queue whose spare is on the primary. Like any connection, it is used only after a
// fresh confirmation (PROTOCOL 16.4).
func (m *Machine) assignSpares(out []Action) []Action {
	if len(m.spared) == 0 {
		return out
	}
	to, serves := m.primary()
	if !serves {
		return out
	}
	for _, id := range m.spared {
		switch c := m.clients[id]; {
		case c == nil:
		case slices.ContainsFunc(c.spares, func(at Target) bool { return at.Link == to.Link && m.KeepsSpares(at) }):
			c.phase, c.to, c.try, m.connecting[id] = phaseDialling, to, c.try+1, true
			out = append(out, Dial{Client: id, Try: c.try, To: to, Spare: true})
		default:
			m.backlog[c.port] = true
			m.requeue(id, c)
		}
	}
	m.spared = nil
	return out
}

// clientStep processes an event about one client.
func (m *Machine) clientStep(out []Action, e Event) []Action {
	switch e := e.(type) {
	case Connected:
		if c := m.clients[e.Client]; c != nil && c.phase == phaseDialling && c.try == e.Try {
			c.phase, c.probe = phaseProbing, m.nextProbe(c.to)
			out = append(out, Probe{Link: c.to.Link, Question: c.probe})
		}
	case DialFailed:
		if c := m.clients[e.Client]; c != nil && c.phase == phaseDialling && c.try == e.Try {
			c.failedNode = c.to.Node
			m.requeue(e.Client, c)
		}
	case ServerResponded:
		if c := m.clients[e.Client]; c != nil {
			m.starved[c.port] = e.Starved
		}
	case LoginFinished:
		if c := m.clients[e.Client]; c != nil && c.phase == phaseForwarding {
			delete(m.connecting, e.Client)
		}
	case ClientLeft:
		m.removeClient(e.Client)
	}
	return out
}

// requeue puts a connecting client back into the wait queue.
func (m *Machine) requeue(id ClientID, c *clientState) {
	delete(m.connecting, id)
	c.phase = phaseQueued
	m.queues[c.port].add(id, c.from)
}

// checkConnecting re-examines the connecting clients. A client is forwarded only if its server is still the right one,
// and the node has confirmed that since the connection was made (PROTOCOL 16.4).
func (m *Machine) checkConnecting(out []Action) []Action {
	for _, id := range slices.Sorted(maps.Keys(m.connecting)) {
		c := m.clients[id]
		switch {
		case c.phase == phaseForwarding:
		case !m.acceptsNewClients(c.to):
			out = append(out, AbortDial{Client: id})
			m.requeue(id, c)
		case c.phase == phaseProbing && m.nodes[c.to.Node].probeAnswered >= c.probe:
			out = append(out, Forward{Client: id})
			c.phase = phaseForwarding
		}
	}
	return out
}

// assignServers assigns servers to waiting clients.
func (m *Machine) assignServers(out []Action) []Action {
	out = m.assignSpares(out)
	for d := range numPorts {
		l := &m.queues[d]
		for !l.empty() && m.numConnecting(d) < m.connectingLimit(d) {
			id := l.next()
			c := m.clients[id]
			to, ok := m.serverFor(c)
			if !ok {
				m.backlog[d] = true
				break
			}
			l.remove(id, c.from, true)
			c.phase, c.to, c.try = phaseDialling, to, c.try+1
			m.connecting[id] = true
			out = append(out, Dial{Client: id, Try: c.try, To: to})
		}
		if l.empty() {
			m.backlog[d] = false
		}
	}
	return out
}

// numConnecting counts a port's connecting clients. The limit is per port, so that an unreachable server does not block
// the other ports.
func (m *Machine) numConnecting(d PortKind) (n int) {
	for id := range m.connecting {
		if m.clients[id].port == d {
			n++
		}
	}
	return n
}

func (m *Machine) connectingLimit(d PortKind) int {
	if m.backlog[d] || m.starved[d] {
		return maxConnectingInBacklog
	}
	return maxConnecting
}

// endObsolete ends the connections whose server is obsolete. It scans all clients, so it runs only when a link, epoch
// or cluster changes.
func (m *Machine) endObsolete(out []Action) []Action {
	return m.endIf(out, false, func(c *clientState) bool { return m.isObsolete(c.to) })
}

func (m *Machine) endIf(out []Action, abort bool, over func(*clientState) bool) []Action {
	for _, id := range slices.Sorted(maps.Keys(m.clients)) {
		if c := m.clients[id]; c.phase == phaseForwarding && over(c) {
			out = append(out, Disconnect{Client: id, Abort: abort})
			m.removeClient(id)
		}
	}
	return out
}

func (m *Machine) removeClient(id ClientID) {
	if c := m.clients[id]; c != nil {
		m.queues[c.port].remove(id, c.from, false)
	}
	delete(m.clients, id)
	delete(m.connecting, id)
}

// Count returns how many clients of a port have a server, and how many wait for one.
func (m *Machine) Count(d PortKind) (served, waits int) {
	for _, c := range m.clients {
		switch {
		case c.port != d:
		case c.phase == phaseForwarding:
			served++
		default:
			waits++
		}
	}
	return served, waits
}
