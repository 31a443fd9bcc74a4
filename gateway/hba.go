// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Postgres sees every client of a gateway at the gateway's address, so its pg_hba.conf cannot tell them apart. With
// PGQUORUM_GATEWAY_HBA=on, the gateway asks the server's node before each login. The node compares the rule for the
// client's address with that for the gateway's, and answers with a verdict. If Postgres would trust the gateway
// although the client's rule demands a password, the gateway checks that password itself.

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

// admit returns nil if a client may send its StartupMessage to the server. It may have asked for the client's password.
func (h *hbaCheck) admit(ctx context.Context, c *pgsession.Client) error {
	if h == nil {
		return nil
	}
	needsPassword, err := h.judge(ctx, c)
	if err != nil || !needsPassword {
		return err
	}
	return h.checkPassword(ctx, c)
}

// judge fails unless the client may log in. needsPassword means that the server would not ask for what the client's rule demands.
func (h *hbaCheck) judge(ctx context.Context, c *pgsession.Client) (needsPassword bool, err error) {
	r, err := c.HBARequest()
	if err != nil {
		return false, err
	}
	verdict, err := h.ask(ctx, r)
	switch {
	case err != nil || verdict == clientauth.Admitted:
		return false, err
	case verdict == clientauth.NeedsPassword && !c.CanReauthenticate(): // otherwise the client has logged in before
		return true, nil
	}
	r.Client = remoteAddress(h.conn.client).Addr()
	return false, pgsession.Refusal(codeInvalidAuthorization, describeVerdict(verdict, r))
}

// checkPassword authenticates a client in the server's place. Only the server's own node is asked for the verifier: another
// may not have replayed a change of the password, and nothing checks it again.
func (h *hbaCheck) checkPassword(ctx context.Context, c *pgsession.Client) error {
	return c.CheckPassword(func(user string) (pgsession.Verifier, error) {
		a := h.g.lookupOn(ctx, h.link, LoginLookup{User: user[:min(len(user), pgsession.NameMax)]}, reauthTimeout+lookupTimeout)
		if a.Error != "" {
			h.g.opt.Log.Info("could not check a client's password", "peer", string(h.conn.to.Node), "reason", a.Error)
			return pgsession.Verifier{}, errUnchecked
		}
		return h.g.verifierIn(a, user)
	})
}

// ask asks the server's own node: another one may have other rules.
func (h *hbaCheck) ask(ctx context.Context, r clientauth.Request) (clientauth.Verdict, error) {
	r.Client, r.Age = remoteAddress(h.conn.client).Addr(), time.Since(h.conn.dialedAt)
	a := h.g.lookupOn(ctx, h.link, LoginLookup{Check: &r}, reauthTimeout+lookupTimeout)
	if a.Error != "" {
		h.g.opt.Log.Info("could not apply pg_hba.conf to a client", "peer", string(h.conn.to.Node), "reason", a.Error)
		return "", errUnchecked
	}
	if a.TrustLost { // admitted, but under the gateway's stricter rule
		h.g.trustLostWarning.Do(func() {
			h.g.opt.Log.Warn("pg_hba.conf trusts a client but not the gateway, so Postgres asks it for a password", "address", r.Client.String(),
				"remedy", "add the same rule for the gateway's address, which pgquorum status shows")
		})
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
	case clientauth.OtherMethod, clientauth.NeedsPassword:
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
