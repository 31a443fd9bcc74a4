// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

// readStartup negotiates TLS and reads the StartupMessage. It returns false if there is no session to serve, as for a
// CancelRequest.
func (cs *clientSession) readStartup(ctx context.Context, first []byte) bool {
	cs.g.preStartup.Add(cs.raw)
	defer cs.g.preStartup.Remove(cs.raw)
	_ = cs.raw.SetDeadline(time.Now().Add(authTimeout))
	conf, err := cs.g.clientTLSConfig(ctx)
	for limit := time.Now().Add(cs.g.opt.Wait); err != nil && time.Now().Before(limit) && !peerClosed(cs.raw); conf, err = cs.g.clientTLSConfig(ctx) {
		time.Sleep(retryDelay)
	}
	if err != nil {
		cs.g.countRejection(ToPrimary, reasonNoPrimary)
		cs.g.refuse(cs.raw, first, codeCannotConnectNow, "the gateway cannot accept logins now, try again: "+err.Error())
		return false
	}
	if cs.client, err = pgsession.ReadStartup(ctx, cs.raw, first, conf); err != nil {
		return false
	}
	if cs.client.Cancel != nil {
		cs.g.forwardCancel(ctx, cs.client.Cancel)
		_ = cs.client.Close() // sends close_notify, which libpq waits for
		return false
	}
	return true
}

// loginAtPrimary connects to the primary and runs login there, with a timeout for each attempt. It retries for up to
// Options.Wait.
func (cs *clientSession) loginAtPrimary(ctx context.Context, timeout time.Duration, login func(net.Conn) (*pgsession.Server, error)) (*backend, error) {
	for limit := time.Now().Add(cs.g.opt.Wait); ; {
		s := cs.g.register(cs.raw, ToPrimary)
		if s == nil {
			return nil, rejectReason(reasonTooMany)
		}
		s.preserved = true
		cs.mu.Lock()
		cs.conn = s
		cs.mu.Unlock()
		if why := cs.g.acquireServer(ctx, s, ToPrimary, limit); why != "" {
			cs.g.unregister(s)
			s.closeServer()
			return nil, rejectReason(why)
		}
		cs.client.Asked = func() func() {
			answered := cs.g.limitPreAuth(cs.raw, s)
			return func() {
				answered()
				limit = time.Now().Add(cs.g.opt.Wait) // time spent waiting for the client does not count
			}
		}
		late := time.AfterFunc(loginSlotTimeout, func() { cs.g.handleClientEvent(LoginFinished{Client: s.id}) })
		done := closeAfter(s, timeout)
		server, err := login(s.server)
		done()
		if late.Stop() {
			cs.g.handleClientEvent(LoginFinished{Client: s.id})
		}
		if err == nil {
			cs.g.mu.Lock()
			s.cancelKey = server.Key
			cs.g.mu.Unlock()
			return &backend{proxyConn: s, Server: server, to: s.to}, nil
		}
		cs.g.unregister(s)
		s.closeServer()
		if !cs.client.MayRetry(err, cs.lastTarget != Target{}) || ctx.Err() != nil || time.Now().After(limit) || peerClosed(cs.raw) {
			return nil, err
		}
		time.Sleep(retryDelay)
	}
}

// closeAfter closes the server connection unless done is called within limit. A deadline would be overwritten when the
// epoch ends.
func closeAfter(s *proxyConn, limit time.Duration) (done func() bool) {
	c := s.server
	return time.AfterFunc(limit, func() { _ = c.Close() }).Stop
}

// rejectReason is why a client got no server. The value is a metric label in package api.
type rejectReason string

func (u rejectReason) Error() string { return string(u) }

// rejectLogin reports a failed login to the client.
func (cs *clientSession) rejectLogin(err error) {
	var refused *pgsession.RefusedError
	if errors.As(err, &refused) {
		cs.g.opt.Log.Info("client rejected", "address", cs.raw.RemoteAddr().String(), "reason", refused.Error())
		_, _ = cs.client.Write(refused.Message)
		return
	}
	cs.g.opt.Log.Debug("client login failed", "err", err)
	if peerClosed(cs.raw) { // as with pg_isready, or psql before its password prompt
		return
	}
	why := rejectReason(reasonUnreachable)
	errors.As(err, &why)
	cs.g.countRejection(ToPrimary, string(why))
	cs.client.Fail(codeCannotConnectNow, "the gateway found no server within "+cs.g.opt.Wait.String()+": "+err.Error())
}

// clientTLSConfig returns the TLS configuration for preserved sessions. Its RootCAs verify the cluster's servers.
func (g *Gateway) clientTLSConfig(ctx context.Context) (*tls.Config, error) {
	g.mu.Lock()
	conf := g.clientTLS
	g.mu.Unlock()
	if conf != nil {
		return conf, nil
	}
	a, err := g.lookupLogin(ctx, "")
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair([]byte(a.Cert), []byte(a.Key))
	if err != nil {
		return nil, err
	}
	conf = &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12, NextProtos: []string{"postgresql"}, RootCAs: x509.NewCertPool()}
	conf.RootCAs.AppendCertsFromPEM([]byte(a.CA))
	g.mu.Lock()
	g.clientTLS = conf
	g.mu.Unlock()
	return conf, nil
}

// verifierLookup returns a function that fetches a role's SCRAM verifier, or a mock one if the role has none.
func (g *Gateway) verifierLookup(ctx context.Context) func(string) (pgsession.Verifier, error) {
	return func(user string) (pgsession.Verifier, error) {
		a, err := g.lookupLogin(ctx, user[:min(len(user), pgsession.NameMax)]) // Postgres truncates names too
		if err != nil {
			return pgsession.Verifier{}, err
		}
		if a.Verifier == "" {
			return pgsession.MockVerifier(user, g.mockSecret[:]), nil
		}
		return pgsession.ParseVerifier(a.Verifier)
	}
}

// lookupLogin fetches a role's credentials from the nodes. It tries the primary first: a standby may not have replayed
// a password change yet.
func (g *Gateway) lookupLogin(ctx context.Context, user string) (LoginInfo, error) {
	answer := make(chan LoginInfo, 1)
	g.mu.Lock()
	g.lastTicket++
	id := g.lastTicket
	g.pendingLookups[id] = answer
	var links []net.Conn
	primary, _ := g.m.primary()
	for _, n := range append([]cluster.NodeName{primary.Node}, slices.Sorted(maps.Keys(g.m.nodes))...) {
		if e := g.m.nodes[n]; e != nil && e.service.Cluster == g.m.chosen && g.links[e.link] != nil {
			links = append(links, g.links[e.link].conn)
		}
	}
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		delete(g.pendingLookups, id)
		g.mu.Unlock()
	}()
	err := errors.New("no node is linked")
	for _, c := range links {
		if err = writeLine(c, LinkRequest{Login: &LoginLookup{Ticket: id, User: user}}); err != nil {
			continue
		}
		select {
		case a := <-answer:
			if a.Error == "" {
				return a, nil
			}
			err = errors.New(a.Error)
		case <-time.After(lookupTimeout):
			err = errors.New("a node did not answer")
		case <-ctx.Done():
			return LoginInfo{}, ctx.Err()
		}
	}
	return LoginInfo{}, err
}

// deliverLoginInfo hands a node's response to the login that waits for it.
func (g *Gateway) deliverLoginInfo(a LoginInfo) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.pendingLookups[a.Ticket]; c != nil {
		select {
		case c <- a:
		default: // another node has responded already
		}
	}
}
