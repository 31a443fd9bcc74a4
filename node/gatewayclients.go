// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"slices"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Postgres sees every client of a gateway at the gateway's address, and a gateway has no connection of its own to
// Postgres. So a gateway asks the node: whether pg_hba.conf would admit a client's real address, how far a standby has
// replayed, and whether logins that it has made in advance at a standby, its "spares", are still valid and have room.
// These methods pass those questions on to pgctl.

// gatewayClients joins what Postgres and the gateways know about clients (PROTOCOL 16.23, 16.24).
type gatewayClients struct{ n *node }

func (c gatewayClients) check(ctx context.Context, r clientauth.Request) (clientauth.Verdict, error) {
	// A gateway in the server's place takes clients on IPv4 before it knows where the server listens (PROTOCOL 16.40.b).
	if c.n.opt.Config.ShareSockets && !c.listening().Hears(r.Client) {
		return clientauth.Rejected, nil
	}
	return c.n.clients.Check(ctx, r)
}

func (c gatewayClients) listening() clientauth.Listening { return c.n.clients.Listening() }

func (c gatewayClients) screen(ctx context.Context, q clientauth.Screen) (clientauth.Screening, error) {
	return c.n.clients.Screen(ctx, q)
}

func (c gatewayClients) query(ctx context.Context, database, sql string) (string, error) {
	return c.n.clients.Query(ctx, database, sql)
}

func (c gatewayClients) ownsXIDs(xids []uint64) bool { return c.n.clients.OwnsXIDs(xids) }

func (c gatewayClients) tcpSettings() *clientauth.TCPSettings { return c.n.clients.TCPSettings() }

// missedRules returns the rules that some linked gateway does not apply to its clients.
func (c gatewayClients) missedRules(linked []view.Gateway) []string {
	if !slices.ContainsFunc(linked, func(g view.Gateway) bool { return !g.HBA }) {
		return nil
	}
	return c.n.clients.AddressRules()
}

// find returns the client of a backend. If that comes through a gateway, only the gateway knows its address.
func (c gatewayClients) find(ctx context.Context, pid uint32) (status.Client, error) {
	b, err := c.n.clients.Backend(ctx, pid)
	if err != nil {
		return status.Client{}, err
	}
	found := status.Client{Node: string(c.n.opt.Agent.Name), PID: pid, Address: b.From.Addr().String(), Port: b.From.Port()}
	behind, err := c.n.gateways.FindClient(ctx, b)
	if behind.IsValid() {
		found.Gateway, found.Address, found.Port = c.n.perimeter.Behind(b.From.Addr()).String(), behind.Addr().String(), behind.Port()
	}
	return found, err
}

// LoginStamp returns a value that changes with whatever decides a login, and so outdates the spares.
func (c gatewayClients) LoginStamp(ctx context.Context) (string, error) {
	return c.n.clients.LoginStamp(ctx)
}

func (c gatewayClients) spareRoom(ctx context.Context) (int, error) {
	return c.n.clients.SpareRoom(ctx)
}

func (c gatewayClients) Positions(ctx context.Context) (replayed, end cluster.LSN, err error) {
	return c.n.clients.Positions(ctx)
}

// KeepsReaders reports whether a gateway may log clients of the read port in itself, and so move them between servers.
// It may not in a standby cluster, or if clients may rely on a login or on TLS that ends at Postgres.
func (c gatewayClients) KeepsReaders() bool {
	return c.n.standby.Load() == nil && !c.n.clients.NeedPassthrough()
}

// allowsReaderLogins is KeepsReaders, apart from the server's certificate.
func (c gatewayClients) allowsReaderLogins() bool {
	return c.n.standby.Load() == nil && !c.n.clients.LoginsNeedPassthrough()
}

// Pending tells the agent what a switchover still waits for at the gateways: sessions that have yet to log in at the next
// primary, and readers that have yet to leave this node.
func (c gatewayClients) Pending(sessions, readers int) {
	k := c.n.links
	k.mu.Lock()
	defer k.mu.Unlock()
	k.open.Unprepared, k.open.Readers = sessions, readers
	if k.agentLoop != nil {
		k.agentLoop.Post(k.open)
	}
}
