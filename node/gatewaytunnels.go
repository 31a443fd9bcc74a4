// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/node/tunnelproc"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// With PGQUORUM_TUNNEL, pg_hba.conf rejects the clients of other machines, and the gateways there reach Postgres through
// tunnels to the raft port (PROTOCOL 12.1.e, 16.43). This file keeps both in step: a gateway hears of this node only once
// Postgres has the rules for it, and only the address of such a gateway gets a tunnel.

// nameTimeout bounds the search for a gateway's host name. Its link would end if the first update took much longer.
const nameTimeout = 500 * time.Millisecond

// gatewayTunnels lets the gateways of other machines in.
type gatewayTunnels struct {
	self      cluster.NodeName
	port      int // of Postgres
	perimeter *perimeter.Perimeter
	child     *tunnelproc.Supervisor
	secrets   *secrets.Keeper
	clients   *pgctl.GatewayClients
	postgres  *pgctl.Postgres
	log       *slog.Logger
}

// newPerimeter returns nil unless the node has PGQUORUM_TUNNEL.
func (n *node) newPerimeter() *perimeter.Perimeter {
	if !n.opt.Config.Tunnel {
		return nil
	}
	return perimeter.New(n.opt.Config.AdmittedNetworks(), perimeter.ReadNetworks)
}

// openTunnels sets n.tunnels if the node has a perimeter.
func (n *node) openTunnels(p *pgctl.Postgres) error {
	if n.perimeter == nil {
		return nil
	}
	child, err := tunnelproc.New(n.opt.Children, n.log)
	if err != nil {
		return err
	}
	n.tunnels = &gatewayTunnels{
		self: n.opt.Agent.Name, port: n.opt.Config.ServerPort(), perimeter: n.perimeter, child: child,
		secrets: n.secrets, clients: n.clients, postgres: p, log: n.log,
	}
	n.gateways.Enter = n.tunnels.enter
	return nil
}

// enter is gateway.NodeServer.Enter.
func (t *gatewayTunnels) enter(ctx context.Context, from netip.Addr, knowsTunnels bool) (alias netip.Addr, leave func()) {
	if t.perimeter.IsInside(from) {
		return netip.Addr{}, func() {}
	}
	defer t.refreshRules()
	if knowsTunnels {
		ctx, cancel := context.WithTimeout(ctx, nameTimeout)
		defer cancel()
		return t.perimeter.AddTunnels(from, pgctl.VerifiedName(ctx, from))
	}
	t.log.Warn("a gateway is too old for tunnels, so the port of Postgres is open to its machine, and its clients' data may be unencrypted",
		"address", from.String(), "remedy", "update that gateway, as deploy does, or stop it")
	remove := t.perimeter.AddDirect(from)
	return netip.Addr{}, func() {
		remove()
		t.refreshRules()
	}
}

// refreshRules leaves a failure to the periodic maintenance. Until then, Postgres rejects a new gateway's clients.
func (t *gatewayTunnels) refreshRules() {
	if _, err := t.postgres.RefreshHBA(); err != nil {
		t.log.Warn("could not bring pg_hba.conf up to date with the gateways", "err", err)
	}
}

// accept passes a tunnel to the process that serves it. One from an address without an alias does not get that far.
func (t *gatewayTunnels) accept(c *net.TCPConn) {
	alias := t.perimeter.AliasOf(c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap().WithZone(""))
	if !alias.IsValid() {
		return
	}
	server := c.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap() // where the published port leads too
	if server.Is6() {
		server = netip.AddrFrom4([4]byte{127, 0, 0, 1}) // an alias is an IPv4 address. The rules do not look at the destination.
	}
	ring := t.secrets.Current().Gateways
	err := t.child.Pass(c, tunnelproc.Order{
		Postgres: netip.AddrPortFrom(server, uint16(t.port)), Source: alias, TCP: t.clients.TCPSettings(),
		Keys: tunnelproc.Keys{Node: t.self, Current: ring.Current, Others: ring.Others()},
	})
	if err != nil {
		t.log.Debug("could not serve a gateway's tunnel", "err", err) // the gateway tries again, and reports a lasting failure
	}
}

// diversions returns transport.Options.Divert. Without PGQUORUM_TUNNEL, t is nil.
func (t *gatewayTunnels) diversions() map[byte]func(*net.TCPConn) {
	if t == nil {
		return nil
	}
	return map[byte]func(*net.TCPConn){gateway.TunnelPreamble: t.accept}
}
