// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// Machine decides for one gateway: which server a newcomer gets, who waits, and whose session ends. It takes one event at a time and
// returns what to do. It has no clock and no network, so the simulator runs it too.
type Machine struct {
	table
	clients map[ClientID]*client
	lines   [doors]line       // who waits for a server
	crowded map[Door]bool     // there was no server for those who wait
	calling map[ClientID]bool // those for whom a server is called, and who have not logged in yet
}

// ClientID is the number of a client. It is higher than that of all who came before.
type ClientID uint64

// client is one that has spoken.
type client struct {
	door     Door
	from     string // its address
	phase    phase
	to       Target
	try      int              // the last call to a server
	question uint64           // that its node has to answer
	missed   cluster.NodeName // the last one whose server it could not reach
}

type phase uint8

const (
	waiting  phase = iota // for a server
	dialling              // the server is called
	asking                // the server is connected, and its node is asked whether it still is the one to use
	speaking              // the client speaks to the server
)

// How many clients of a port may call a server at a time. Each login takes Postgres some milliseconds of a processor. If all who waited for a new
// primary logged in at once, even the first of them would be served late, and the cluster's own connections with them.
const (
	callingMax = 32
	crowdMax   = 6 // until all who waited have a server
)

// Event is what a Machine is told.
type Event interface{ event() }

// The events. Whatever concerns a client that the machine does not know any more has no effect.
type (
	// Known is a node that the gateway dials. Silent: it has not said for long to which cluster it belongs.
	Known struct {
		Node   cluster.NodeName
		Silent bool
	}
	// Forgotten is a node that the gateway dials no more.
	Forgotten struct{ Node cluster.NodeName }
	// LinkUp is a new link to a node, over which nothing was said yet.
	LinkUp struct {
		Node cluster.NodeName
		Link uint64 // each has its own number, also to the same node
		Host string // the address at which the link stands
	}
	// LinkDown is the end of a link.
	LinkDown struct {
		Node cluster.NodeName
		Link uint64
	}
	// Away is a node that has had no link for as long as clients wait.
	Away struct{ Node cluster.NodeName }
	// Heard is what a node says over a link.
	Heard struct {
		Node cluster.NodeName
		Link uint64
		News News
	}
	// Spoke is a newcomer's first message.
	Spoke struct {
		Client ClientID
		Door   Door
		From   string
	}
	// Connected follows Dial: the connection to the server stands.
	Connected struct {
		Client ClientID
		Try    int // as in Dial
	}
	// Unreached follows Dial: there is no connection.
	Unreached struct {
		Client ClientID
		Try    int
	}
	// Answered follows Speak: the client has probably logged in, or takes too long.
	Answered struct{ Client ClientID }
	// Gone is a client that has left, or that was refused because it has waited for too long.
	Gone struct{ Client ClientID }
)

func (Known) event()     {}
func (Forgotten) event() {}
func (LinkUp) event()    {}
func (LinkDown) event()  {}
func (Away) event()      {}
func (Heard) event()     {}
func (Spoke) event()     {}
func (Connected) event() {}
func (Unreached) event() {}
func (Answered) event()  {}
func (Gone) event()      {}

// Action is what a Machine wants done.
type Action interface{ action() }

// The actions.
type (
	// Dial connects to a server for a client. Connected or Unreached follows.
	Dial struct {
		Client ClientID
		Try    int // calls for the same client have different numbers
		To     Target
	}
	// Hang closes the connection to the server, or gives up making it. The client has not spoken to the server, and waits.
	Hang struct{ Client ClientID }
	// Ask sends a node a question.
	Ask struct {
		Link     uint64
		Question uint64
	}
	// Speak passes on what the client has said, and everything that follows.
	Speak struct{ Client ClientID }
	// End ends a session. What the server had answered is delivered first.
	End struct {
		Client ClientID
		Abort  bool // the server may go on, so what it has not got yet must never reach it
	}
)

func (Dial) action()  {}
func (Hang) action()  {}
func (Ask) action()   {}
func (Speak) action() {}
func (End) action()   {}

// NewMachine makes a machine that knows no node yet.
func NewMachine() *Machine {
	m := &Machine{table: newTable(), clients: map[ClientID]*client{}, crowded: map[Door]bool{}, calling: map[ClientID]bool{}}
	for d := range m.lines {
		m.lines[d].from = map[string][]ClientID{}
	}
	return m
}

// Step takes one event.
func (m *Machine) Step(e Event) []Action {
	var out []Action
	ours := m.ours
	switch e := e.(type) {
	case Known:
		if _, known := m.known[e.Node]; known || !e.Silent { // else it is forgotten already
			m.known[e.Node] = !e.Silent
		}
		m.choose()
	case Forgotten:
		delete(m.known, e.Node)
		m.choose()
	case LinkUp:
		m.linked(e.Node, e.Link, e.Host)
	case LinkDown:
		m.lost(e.Node, e.Link)
		out = m.sweep(out)
	case Away:
		out = m.endIf(out, true, func(to Target) bool { return to.Node == e.Node })
	case Heard:
		epoch := m.newest[e.News.Cluster]
		if !m.heard(e.Node, e.Link, e.News) {
			return nil
		}
		if m.newest[e.News.Cluster] != epoch {
			out = m.sweep(out)
		}
	case Spoke:
		m.clients[e.Client] = &client{door: e.Door, from: e.From}
		m.lines[e.Door].add(e.Client, e.From)
	default:
		return m.admit(m.clientStep(nil, e))
	}
	if m.ours != ours {
		out = m.sweep(out)
	}
	return m.admit(m.settle(out))
}

// clientStep takes an event that concerns one client.
func (m *Machine) clientStep(out []Action, e Event) []Action {
	switch e := e.(type) {
	case Connected:
		if c := m.clients[e.Client]; c != nil && c.phase == dialling && c.try == e.Try {
			c.phase, c.question = asking, m.ask(c.to)
			out = append(out, Ask{Link: c.to.Link, Question: c.question})
		}
	case Unreached:
		if c := m.clients[e.Client]; c != nil && c.phase == dialling && c.try == e.Try {
			c.missed = c.to.Node
			m.wait(e.Client, c)
		}
	case Answered:
		if c := m.clients[e.Client]; c != nil && c.phase == speaking {
			delete(m.calling, e.Client)
		}
	case Gone:
		m.forget(e.Client)
	}
	return out
}

// wait puts a client that had a server in view back to those who wait.
func (m *Machine) wait(id ClientID, c *client) {
	delete(m.calling, id)
	c.phase = waiting
	m.lines[c.door].add(id, c.from)
}

// settle looks again at the clients for which a server is being called: whether it still is the one to use, and whether its node has
// said so since the connection stood (PROTOCOL 16.4).
func (m *Machine) settle(out []Action) []Action {
	for _, id := range slices.Sorted(maps.Keys(m.calling)) {
		c := m.clients[id]
		switch {
		case c.phase == speaking:
		case !m.open(c.to):
			out = append(out, Hang{Client: id})
			m.wait(id, c)
		case c.phase == asking && m.nodes[c.to.Node].answered >= c.question:
			out = append(out, Speak{Client: id})
			c.phase = speaking
		}
	}
	return out
}

// admit gives servers to those who wait.
func (m *Machine) admit(out []Action) []Action {
	for d := range doors {
		l := &m.lines[d]
		for !l.empty() && m.calls(d) < m.callsMax(d) {
			id := l.next()
			c := m.clients[id]
			to, ok := m.serverFor(c)
			if !ok {
				m.crowded[d] = true
				break
			}
			l.remove(id, c.from, true)
			c.phase, c.to, c.try = dialling, to, c.try+1
			m.calling[id] = true
			out = append(out, Dial{Client: id, Try: c.try, To: to})
		}
		if l.empty() {
			m.crowded[d] = false
		}
	}
	return out
}

// calls is how many clients of a port call a server. Those who wait for one that cannot be reached keep nobody from another port's.
func (m *Machine) calls(d Door) (n int) {
	for id := range m.calling {
		if m.clients[id].door == d {
			n++
		}
	}
	return n
}

func (m *Machine) callsMax(d Door) int {
	if m.crowded[d] {
		return crowdMax
	}
	return callingMax
}

// serverFor finds the server for a client. Readers from one address all get the same standby, the one with the fewest readers at first: a
// request to cancel a statement comes on a connection of its own, and has to find the server that runs the statement.
func (m *Machine) serverFor(c *client) (Target, bool) {
	if c.door != ToStandby {
		return m.primary()
	}
	if _, ok := m.standby(nil); !ok {
		return Target{}, false // without a look at all clients, for thousands may wait
	}
	load := map[cluster.NodeName]int{c.missed: len(m.clients)} // rather another one
	var last ClientID
	for id, o := range m.clients {
		if o.door != ToStandby || o.phase == waiting {
			continue
		}
		load[o.to.Node]++
		if o.from == c.from && o.to.Node != c.missed && id > last && m.open(o.to) {
			last = id
		}
	}
	if last != 0 {
		return m.clients[last].to, true
	}
	return m.standby(load)
}

// sweep ends the sessions that are over. It looks at all of them, so it is called only when a link has ended or an epoch has begun.
func (m *Machine) sweep(out []Action) []Action { return m.endIf(out, false, m.over) }

func (m *Machine) endIf(out []Action, abort bool, over func(Target) bool) []Action {
	for _, id := range slices.Sorted(maps.Keys(m.clients)) {
		if c := m.clients[id]; c.phase == speaking && over(c.to) {
			out = append(out, End{Client: id, Abort: abort})
			m.forget(id)
		}
	}
	return out
}

func (m *Machine) forget(id ClientID) {
	if c := m.clients[id]; c != nil {
		m.lines[c.door].remove(id, c.from, false)
	}
	delete(m.clients, id)
	delete(m.calling, id)
}

// Count says how many clients of a port have a server, and how many wait for one.
func (m *Machine) Count(d Door) (served, waits int) {
	for _, c := range m.clients {
		switch {
		case c.door != d:
		case c.phase == speaking:
			served++
		default:
			waits++
		}
	}
	return served, waits
}
