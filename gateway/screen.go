// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The cluster's replication role must not log in through a gateway. pg_hba.conf cannot ensure that, because a gateway
// may share a member's address. Nor can the gateway read the user's name in a connection that it only relays, which may
// be encrypted. But the node can see it in the backend's process title. So the gateway holds each of the server's first
// responses until the node has "screened" it, and that role's password challenge never reaches a client.

// maxScreens leaves most of a node's lookups to other logins.
const maxScreens = maxLookups / 4

// screenLogin relays a server's first responses, each once its node has said that it is no challenge for the password of
// the replication role (PROTOCOL 12.1.d). It reports whether the rest is to be relayed.
func (g *Gateway) screenLogin(ctx context.Context, s *proxyConn, slot *loginSlot) bool {
	g.mu.Lock()
	l := g.links[s.to.Link]
	g.mu.Unlock()
	// l is the link, the gateway's control connection to the server's node. Without one nothing can be screened, and
	// the client is dropped.
	if l == nil {
		return false
	}
	server := streamOf(s.server)
	// NeedsLogin lets one response pass, and Admitted all further ones.
	last := clientauth.Screening{Verdict: clientauth.NeedsLogin}
	for last.Verdict == clientauth.NeedsLogin {
		b, n, err := server.ReadBuffer()
		if err != nil {
			return false
		}
		slot.relayedResponse()
		if answersSSLRequest := n == 1 && slot.responses == 1; !answersSSLRequest {
			// Since is a time on the node's clock by which this connection's backend had started.
			last = g.askScreen(ctx, l, s, last.Since)
		}
		if last.Verdict == clientauth.NeedsLogin || last.Verdict == clientauth.Admitted {
			_, err = leasedWriter{s.client, s}.Write(b[:n])
		}
		b.Release()
		if err != nil {
			return false
		}
	}
	if last.Verdict != clientauth.Admitted {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s.claimByPort(last.Since)
	return true
}

// askScreen logs a refusal, because the gateway cannot write one into the client's TLS connection.
func (g *Gateway) askScreen(ctx context.Context, l *link, s *proxyConn, since uint64) clientauth.Screening {
	turn := &l.screenTurns[s.id%maxScreens]
	turn.Lock()
	defer turn.Unlock()
	a := g.lookupOn(ctx, l, LoginLookup{Screen: &clientauth.Screen{Port: s.end.Load().sourcePort, Since: since}}, reauthTimeout+lookupTimeout)
	if a.Error != "" || a.Screening.Verdict == clientauth.Rejected {
		g.opt.Log.Info("client rejected", "address", s.client.RemoteAddr().String(),
			"reason", cmp.Or(a.Error, "the cluster's replication role cannot log in through a gateway: use a role of your own"))
	}
	return a.Screening
}
