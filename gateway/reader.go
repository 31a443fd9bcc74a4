// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Moves "readers", the sessions of the read port, between servers: off a standby that stops, is promoted or lags, and
// from the primary back to a standby. A reader moves between two transactions:
//
//  1. The gateway "inspects" it, by asking its server for the session's state. One with state that cannot be made again
//     is "pinned", and stays unless it has to leave.
//  2. The gateway closes the server connection.
//  3. At the client's next message it reads a WAL position beyond which the session cannot have seen anything, its
//     "floor", and logs in at a server that has replayed that. Otherwise the client might no longer find rows that it
//     has read.

const (
	// catchUpWait is how long a reader waits for a standby's replay, if the primary could serve it.
	catchUpWait = 500 * time.Millisecond
	// returnDelay is how long a reader stays on the primary at least, so that a standby that is always late costs it little.
	returnDelay = 10 * time.Second
)

var (
	errStandbyBehind = errors.New("no server is known to have all that the session has read")
	errStandbyClosed = errors.New("the standby no longer takes clients")
)

// readerMove is the state of a session of the read port on its present server (PROTOCOL 16.29).
type readerMove struct {
	departure departure
	arrivedAt time.Time
}

// keepsReader reports whether a client of the read port gets a kept session, or comes to cancel a statement of one.
//
// A "kept" session is one for which the gateway logs in and tracks the protocol, so that it can move. The bytes of a
// "relayed" client are only copied. first is the client's first packet, and g.sessions is keyed by cancel key.
func (g *Gateway) keepsReader(first []byte) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	allowed := g.m.keepsReaders(g.ownCertificate.Load() != nil)
	return (allowed && requestedEncryption(first) != clientauth.GSS) || g.sessions[string(first[minStartupPacket:])] != nil
}

// cancelRelayedClient passes a CancelRequest with an unknown key to the server of its address's relayed clients. They
// may date from before the nodes allowed kept ones, or use encryption although their requests do not.
func (g *Gateway) cancelRelayedClient(ctx context.Context, client net.Conn, d PortKind, key []byte, encrypted bool) {
	servers, from := map[cluster.NodeName]Target{}, remoteAddress(client).Addr().String()
	g.mu.Lock()
	for _, c := range g.m.clients {
		if c.port == d && c.reader == relayedReader && c.phase == phaseForwarding && c.from == from && g.sessions[string(key)] == nil {
			servers[c.to.Node] = c.to
		}
	}
	g.mu.Unlock()
	for _, to := range servers {
		_ = sendCancel(ctx, to, key, encrypted, serverDialTimeout) // a CancelRequest has no response
	}
}

// reviewReaders tells the readers that are to leave their servers. The caller holds g.mu.
func (g *Gateway) reviewReaders() {
	known := map[Target]departure{}
	for _, cs := range g.sessions {
		at := cs.at.Load()
		if cs.port != ToStandby || at == nil {
			continue
		}
		if _, ok := known[*at]; !ok {
			known[*at] = g.m.departureFrom(*at)
		}
		if known[*at] != stay {
			go cs.urge()
		}
	}
}

// urge makes a reader leave at once if it is idle, and otherwise after its transaction.
func (cs *clientSession) urge() {
	defer cs.recoverPanic()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.reader.departure = mayReturn // depart finds out how urgent it is
	cs.depart()
}

// depart ends the server connection of a reader that is to leave, between two transactions. Its next message resumes it
// like any session that has lost its server. The caller holds cs.mu.
func (cs *clientSession) depart() {
	r := &cs.reader
	if r.departure == stay || !cs.attached() || !cs.state.Idle() {
		return
	}
	cs.g.mu.Lock()
	r.departure = cs.g.m.departureFrom(cs.server.to)
	cs.g.mu.Unlock()
	// Judge the session by the latest knowledge of its database's functions, which may have left state in it.
	cs.routines.update()
	// A role that may not read the system catalogs cannot show that its functions have left no state.
	pinned := cs.state.PinnedBy() != "" || cs.routines.failure == view.LimitCatalogHidden
	switch {
	// mayReturn is the optional move from the primary back to a standby, and mustLeave applies even if the session then
	// ends.
	case r.departure == stay, r.departure == mayReturn && (pinned || time.Since(r.arrivedAt) < returnDelay):
		r.departure = stay
	case cs.state.Uninspected():
		cs.inspect(false)
	case !pinned || r.departure == mustLeave:
		cs.busy = true
		_, _ = cs.server.Write(terminate)
		cs.server.interrupt()
	}
}

// reportReader tells a standby at once that it has readers, so that it waits for them before it stops.
func (g *Gateway) reportReader(at Target) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := g.links[at.Link]; l != nil && l.pending.Readers == 0 {
		l.statsDue = true
		notify(l.due)
	}
}

// reportDeparture tells the nodes that wait for it that a reader has left its standby.
func (g *Gateway) reportDeparture(from Target) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if from.reads && g.m.departureFrom(from) == shouldLeave {
		g.reportStats()
	}
}

func (g *Gateway) positionOf(ctx context.Context, node cluster.NodeName) *serverPosition {
	return g.poll(ctx, node, LoginLookup{Position: true}).Position
}

// hasClosed reports whether a standby's refusal may be due to its election or stop, and not to the client.
func (g *Gateway) hasClosed(ctx context.Context, to Target) bool {
	if !to.reads {
		return false
	}
	p := g.positionOf(ctx, to.Node)
	return (p != nil && p.Standby.State != view.StandbyOpen) || !g.withTable(func(t *routingTable) bool { return t.stillServes(to) })
}

// readerFloor keeps a reader from going back in time when it changes servers (PROTOCOL 16.30).
type readerFloor struct {
	g    *Gateway
	from Target          // zero: the session is new
	seen *serverPosition // it has seen nothing beyond End; nil: not known yet
	kind readerKind      // for its next attempt
}

// await returns nil once a server has all that the session can have read.
func (f *readerFloor) await(ctx context.Context, to Target) error {
	if !to.reads || f.from == (Target{}) {
		return nil
	}
	for end := time.Now().Add(catchUpWait); time.Now().Before(end) && ctx.Err() == nil; {
		if f.seen == nil {
			f.seen = f.bound(ctx)
		}
		p := f.g.positionOf(ctx, to.Node)
		switch {
		case p == nil:
		case p.Standby.State != view.StandbyOpen || p.Standby.Run != to.run: // a restart changes Run
			return errStandbyClosed
		// An LSN means something only in the history of an epoch, the term of one primary.
		case f.seen != nil && p.Epoch >= f.seen.Epoch && p.Replayed >= f.seen.End:
			return nil
		}
	}
	f.kind = aheadReader // the next attempt prefers the primary
	return errStandbyBehind
}

// bound asks the session's last standby, if that has not restarted, or else the primary. It returns nil if neither tells.
func (f *readerFloor) bound(ctx context.Context) *serverPosition {
	if f.from.reads && f.g.withTable(func(t *routingTable) bool { return !t.isObsolete(f.from) }) {
		if p := f.g.positionOf(ctx, f.from.Node); p != nil && p.Standby.Run == f.from.run {
			return p
		}
	}
	f.g.mu.Lock()
	primary, _ := f.g.m.primary()
	// A primary that waits for open transactions before a switchover takes no new clients, but still knows its
	// position.
	if n := f.g.m.drainingNode(); n != "" && f.g.m.nodes[n].service.Cluster == f.from.cluster {
		primary.Node = n
	}
	f.g.mu.Unlock()
	if p := f.g.positionOf(ctx, primary.Node); p != nil && p.Primary {
		return p
	}
	return nil
}
