// SPDX-License-Identifier: Apache-2.0

package gateway

import "github.com/pgquorum/pgquorum/cluster"

// Chooses the server of a "reader", a client of the read port. The first of these that takes clients wins:
//
//  1. The server where its address may hold an exported snapshot: the workers of pg_dump --jobs have to import that.
//  2. The server of the latest reader from its address.
//  3. A server where any address may hold such a snapshot.
//  4. The standby with the fewest readers, or else the primary.

// readerKind is how a client of the read port gets its server.
type readerKind uint8

const (
	relayedReader readerKind = iota // stays with its server
	keptReader                      // can move to another
	aheadReader                     // the primary, if there is one: a standby has not replayed what it may have seen
)

// serverFor picks a client's server (PROTOCOL 16.3). The readers of one address share a server, because some things work only
// there: the import of a snapshot that another has exported, and the CancelRequest of a relayed reader.
func (m *Machine) serverFor(c *clientState) (Target, bool) {
	if to, serves := m.primary(); c.port != ToStandby || (serves && c.reader == aheadReader) {
		return to, serves
	}
	if _, ok := m.standby(nil); !ok {
		return Target{}, false // skip the scans below: thousands may be waiting
	}
	for _, s := range c.snapshots {
		if s.from == c.from && m.mayJoin(c, s.at) {
			return m.current(s.at), true
		}
	}
	if to, ok := m.serverOfAddress(c); ok {
		return m.current(to), true
	}
	for _, s := range c.snapshots {
		if m.mayJoin(c, s.at) {
			return m.current(s.at), true
		}
	}
	load := map[cluster.NodeName]int{c.failedNode: len(m.clients)} // prefer another node
	for _, o := range m.clients {
		if o.isPlacedReader() {
			load[o.to.Node]++
		}
	}
	return m.standby(load)
}

// serverOfAddress returns the server of the latest reader with the address and kind of c. Kept readers are on the primary
// only until they can return, so they draw nobody there.
func (m *Machine) serverOfAddress(c *clientState) (to Target, ok bool) {
	var latest ClientID
	relayed := c.reader == relayedReader
	for id, o := range m.clients {
		alike := o.isPlacedReader() && o.from == c.from && (o.reader == relayedReader) == relayed
		if alike && id > latest && (relayed || o.to.reads) && m.mayJoin(c, o.to) {
			latest, to = id, o.to
		}
	}
	return to, latest != 0
}

func (m *Machine) mayJoin(c *clientState, at Target) bool {
	return at.Node != c.failedNode && m.acceptsNewClients(at)
}

// current returns a server as it is now. A standby outlasts the epoch in which an earlier reader got it.
func (m *Machine) current(at Target) Target { return m.target(at.Node, at.reads) }

func (c *clientState) isPlacedReader() bool { return c.port == ToStandby && c.phase != phaseQueued }
