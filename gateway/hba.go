// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/pgquorum/pgquorum/internal/clientauth"
	"github.com/pgquorum/pgquorum/internal/pgsession"
)

// hbaCheck applies the pg_hba.conf of a connection's server to the address of its client (PROTOCOL 16.23).
type hbaCheck struct {
	g    *Gateway
	conn *proxyConn
	link *link // to the server's node; nil: it has ended
}

// errUnchecked is all that a client learns of a failed check, because it has not logged in.
var errUnchecked = errors.New("the node could not check pg_hba.conf: see the gateway's log")

// hbaCheckOf returns the check of a connection that has a server, or nil if neither the gateway nor that node wants one.
func (g *Gateway) hbaCheckOf(s *proxyConn) *hbaCheck {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.links[s.to.Link]
	if l != nil && !g.opt.HBA && !l.requiresHBA.Load() {
		return nil
	}
	return &hbaCheck{g, s, l}
}

// admit returns nil if a client may send its StartupMessage to the server.
func (h *hbaCheck) admit(ctx context.Context, c *pgsession.Client) error {
	if h == nil {
		return nil
	}
	r, err := c.HBARequest()
	if err != nil {
		return err
	}
	verdict, err := h.ask(ctx, r)
	if err != nil || verdict == clientauth.Admitted {
		return err
	}
	r.Client = remoteAddress(h.conn.client).Addr()
	return pgsession.Refusal(codeInvalidAuthorization, describeVerdict(verdict, r))
}

// ask asks the server's own node: another one may have other rules.
func (h *hbaCheck) ask(ctx context.Context, r clientauth.Request) (clientauth.Verdict, error) {
	if h.link != nil && !h.link.checksHBA.Load() {
		return "", pgsession.Refusal(codeInvalidAuthorization, "the node is too old to apply pg_hba.conf to a gateway's clients: "+
			"update it, or set PGQUORUM_GATEWAY_HBA=off on the gateway")
	}
	r.Client = remoteAddress(h.conn.client).Addr()
	a := h.g.lookupOn(ctx, h.link, LoginLookup{Check: &r}, reauthTimeout+lookupTimeout)
	if a.Error != "" {
		h.g.opt.Log.Info("could not apply pg_hba.conf to a client", "peer", string(h.conn.to.Node), "reason", a.Error)
		return "", errUnchecked
	}
	return a.Verdict, nil
}

// describeVerdict says why a client is refused. Where Postgres would refuse it too, the words are the same.
func describeVerdict(v clientauth.Verdict, r clientauth.Request) string {
	what := fmt.Sprintf("database %q", r.Login.Database)
	if r.Login.Physical {
		what = "replication"
	}
	who := fmt.Sprintf("host %q, user %q, %s, %s encryption", r.Client, r.Login.User, what, r.Encryption)
	switch v {
	case clientauth.NoEntry:
		return "no pg_hba.conf entry for " + who
	case clientauth.GatewayRejected:
		return "pg_hba.conf admits " + who + ", but not the gateway: add the same rule for the gateway's address, which pgquorum status shows"
	case clientauth.OtherMethod:
		return "pg_hba.conf authenticates " + who + " differently from the gateway: give the gateway's address the same method and options, or connect to a node"
	default:
		return "pg_hba.conf rejects connection for " + who
	}
}

// remoteAddress is the address of a TCP peer, as Postgres would see it.
func remoteAddress(c net.Conn) netip.AddrPort {
	at := c.RemoteAddr().(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap().WithZone(""), at.Port())
}
