// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// For a client of a gateway, pg_stat_activity shows the gateway's address. To find the real one, a node asks the
// gateways that are linked to it from that address, or whose tunnels have it. A gateway knows the backend's process ID if
// it has parsed the login, as in a "kept" session. For a connection that it only relays, it goes by the source port.

// clientLookup is a node's question for the client of a backend, and a gateway's answer (PROTOCOL 16.24).
type clientLookup struct {
	Backend clientauth.Backend `json:"backend"`
	Client  netip.AddrPort     `json:"client,omitzero"`  // absent: it is not this gateway's
	ByPID   bool               `json:"by_pid,omitempty"` // else by the source port, which NAT may have changed
}

// serverEnd identifies a connection to a server.
type serverEnd struct {
	node       cluster.NodeName
	sourcePort uint16
}

// findClient answers a node's question. The gateway knows the PID only of a kept session.
func (g *Gateway) findClient(node cluster.NodeName, b clientauth.Backend) *clientLookup {
	g.mu.Lock()
	defer g.mu.Unlock()
	found := &clientLookup{Backend: b}
	for _, s := range g.conns {
		switch end := s.end.Load(); {
		case end == nil || end.node != node:
		case s.cancelKey != nil && pidOf(s.cancelKey) == b.PID:
			return &clientLookup{b, remoteAddress(s.client), true}
		case s.cancelKey == nil && end.sourcePort == b.From.Port():
			found.Client = remoteAddress(s.client)
		}
	}
	return found
}

// FindClient asks the gateways at a backend's client address whose connection that is. The result is invalid if it is
// none of theirs.
func (h *NodeServer) FindClient(ctx context.Context, b clientauth.Backend) (netip.AddrPort, error) {
	h.findMu.Lock()
	defer h.findMu.Unlock()
	var asked []*linkedGateway
	h.mu.Lock()
	for l := range h.links {
		if l.supported.Load() && cmp.Or(l.alias, remoteAddress(l.conn).Addr()) == b.From.Addr().Unmap() {
			asked = append(asked, l)
		}
	}
	h.mu.Unlock()
	var found []netip.AddrPort
	var failed error
	for _, l := range asked {
		switch a, err := l.findClient(ctx, b); {
		case err != nil:
			failed = fmt.Errorf("ask the gateway at %s: %w", b.From.Addr(), err)
		case a.ByPID:
			return a.Client, nil
		case a.Client.IsValid() && !slices.Contains(found, a.Client):
			found = append(found, a.Client)
		}
	}
	switch {
	case failed != nil || len(found) == 0:
		return netip.AddrPort{}, failed
	case len(found) > 1:
		return netip.AddrPort{}, fmt.Errorf("several gateways behind %s use that port, for the clients %v", b.From, found)
	}
	return found[0], nil
}

func (l *linkedGateway) findClient(ctx context.Context, b clientauth.Backend) (clientLookup, error) {
	err := writeLine(l.conn, NodeUpdate{Find: &clientLookup{Backend: b}})
	for err == nil {
		select {
		case a := <-l.found:
			if a.Backend == b { // else it is late
				a.Client = netip.AddrPortFrom(a.Client.Addr().WithZone(""), a.Client.Port()) // a zone is free text
				return a, nil
			}
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return clientLookup{}, err
}
