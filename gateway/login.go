// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/internal/rawconn"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The logins of a kept session, which is one that stays connected when the primary changes. The gateway terminates TLS,
// and does the SCRAM exchange with the client itself, because that yields a key with which it can log in again at the
// next server. It gets the certificate and the role's verifier from a node, by a "lookup" on its link to that node.
//
// Each login waits in the port's queue for a server, and is retried while servers stop or start. A session that has a
// "spare", a connection that was opened at the server before its promotion, takes that instead.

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
		cs.g.countRejection(cs.port, reasonNoPrimary)
		cs.g.refuse(ctx, cs.raw, first, codeCannotConnectNow, cs.g.withAdvice(ctx, "the gateway cannot accept logins now, try again: "+err.Error()))
		return false
	}
	if cs.client, err = pgsession.ReadStartup(ctx, rawconn.New(cs.raw), first, cs.g.handshakeConfig(conf)); err != nil {
		return false
	}
	if cs.client.Cancel != nil {
		cs.g.cancelRelayedClient(ctx, cs.raw, cs.port, cs.client.Cancel, requestedEncryption(first) == clientauth.TLS)
		cs.g.forwardCancel(ctx, cs.client.Cancel)
		_ = cs.client.Close() // sends close_notify, which libpq waits for
		return false
	}
	cs.g.verifyServers(ctx, cs.client, conf)
	return true
}

// verifyServers gives a client's logins the means to verify a server's certificate.
func (g *Gateway) verifyServers(ctx context.Context, c *pgsession.Client, conf *tls.Config) {
	c.CurrentCA = func() *x509.CertPool {
		if now, err := g.clientTLSConfig(ctx); err == nil {
			conf = now
		}
		return conf.RootCAs
	}
	c.NodeVouches = func(cert *x509.Certificate) bool {
		a, err := g.lookupLogin(ctx, "")
		return err == nil && slices.Contains(strings.Fields(a.OwnCerts), fmt.Sprintf("%x", sha256.Sum256(cert.Raw)))
	}
}

// acquireServer queues the session for a connection to a server of its port.
func (cs *clientSession) acquireServer(ctx context.Context, reader readerKind, limit time.Time) (*proxyConn, error) {
	// reader matters on the read port, where it restricts the servers that the session may get.
	e := ClientArrived{Door: cs.port, reader: reader}
	cs.mu.Lock()
	if cs.state.GoesFirst() {
		e.From, e.reader = fromMovers, aheadReader // it goes first, and to the primary
	}
	cs.mu.Unlock()
	cs.g.mu.Lock()
	// The choice of a server considers where the session has spares, and which snapshots a reader could import.
	e.Spares, e.snapshots = new(cs.g.spares.serversOf(cs)), new(cs.g.snapshotsFor(cs))
	cs.g.mu.Unlock()
	s := cs.g.register(cs.raw, e)
	if s == nil {
		return nil, rejectReason(reasonTooMany)
	}
	// A visit is a login only to read the database's functions. It decides the outcome of a commit, so it goes on after
	// the client has left.
	s.kept, s.session, s.outlivesClient = true, cs, cs.routines.visits.Load()
	cs.mu.Lock()
	cs.conn = s
	cs.mu.Unlock()
	if why := cs.g.acquireServer(ctx, s, cs.port, limit); why != "" {
		cs.g.unregister(s)
		s.closeServer()
		return nil, rejectReason(why)
	}
	return s, nil
}

// serverLogin logs in over a new connection.
type serverLogin func(net.Conn) (*pgsession.Server, error)

// loginAtServer gets a server and runs login there, with a timeout for each attempt. It retries for up to Gateway.Wait,
// not counting its time in queues that advance. A session that has had a server before returns with a turn, which the caller ends.
func (cs *clientSession) loginAtServer(ctx context.Context, timeout time.Duration, login serverLogin) (*backend, error) {
	// A session of the read port may only move to a server that has replayed all that it can have read.
	floor := readerFloor{g: cs.g, from: cs.lastTarget, kind: keptReader}
	for limit, attempt := time.Now().Add(cs.g.Wait()), 1; ; attempt++ {
		queuedAt := time.Now()
		s, err := cs.acquireServer(ctx, floor.kind, limit)
		if err != nil {
			return nil, err
		}
		limit = limit.Add(cs.g.timeBehindOthers(cs.port, queuedAt))
		// Asked is called when the client is asked for its password, during which it holds a server connection.
		cs.client.Asked = func() func() {
			answered := cs.g.limitPreAuth(cs.raw, s)
			cs.g.logins.ignore(cs)
			return func() {
				answered()
				cs.g.logins.awaitCluster(cs, time.Now())
				limit = time.Now().Add(cs.g.Wait()) // time spent waiting for the client does not count
			}
		}
		b, resumes := &backend{proxyConn: s, to: s.to}, cs.lastTarget != Target{}
		if err = floor.await(ctx, s.to); err == nil {
			b.Server, err = cs.loginOn(ctx, s, timeout, login)
		}
		if err == nil && resumes {
			queuedAt = time.Now()
			err = cs.awaitTurn(b)
			limit = limit.Add(cs.g.timeBehindOthers(cs.port, queuedAt))
		}
		if err == nil {
			if s.spare == nil { // a spare's connection is not new
				cs.g.logins.complete(cs.port)
			}
			cs.g.mu.Lock()
			s.cancelKey, s.encrypted = b.Key, b.Encrypted()
			s.claimByPID(b.Key)
			cs.g.mu.Unlock()
			return b, nil
		}
		cs.g.unregister(s)
		s.closeServer()
		if s.spare != nil && s.spare.locks != nil {
			return nil, fmt.Errorf("%w: %w", errLocksLost, err)
		}
		if s.spare != nil { // an ordinary login follows, however late it is
			continue
		}
		// A standby's refusal may be due to its election or stop, and not to the client.
		if _, refused := errors.AsType[*pgsession.RefusedError](err); refused && cs.g.hasClosed(ctx, s.to) {
			err = errStandbyClosed
		}
		late := time.Now().After(limit) && cs.g.patience(cs.port, false) <= 0
		if !cs.client.MayRetry(err, resumes) || ctx.Err() != nil || late || s.clientLeft() {
			return nil, err
		}
		time.Sleep(retryDelayAfter(attempt))
	}
}

// loginOn is one attempt of loginAtServer.
func (cs *clientSession) loginOn(ctx context.Context, s *proxyConn, timeout time.Duration, login serverLogin) (*pgsession.Server, error) {
	slot := cs.g.beginLogin(s) // its place among the few logins that may run at once
	defer slot.finish()
	if s.spare != nil {
		return s.spare.adopt(ctx, s.to.epoch)
	}
	cs.g.queuesAt(s.to).noteRoundTrip(s.dialTook)
	defer closeAfter(s, timeout)()
	cs.client.Responded = func() error {
		slot.serverResponded()
		return cs.checkPresent()
	}
	if err := cs.g.hbaCheckOf(s).admit(ctx, cs.client); err != nil { // pg_hba.conf, for the client's own address
		return nil, err
	}
	return login(streamOf(s.server))
}

var errClientLeft = errors.New("the client has left")

// checkPresent fails if the client has left, to spare the server the rest of its login.
func (cs *clientSession) checkPresent() error {
	if !cs.routines.visits.Load() && peerClosed(cs.raw) {
		return errClientLeft
	}
	return nil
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
func (cs *clientSession) rejectLogin(ctx context.Context, err error) {
	cs.delayRefusal(ctx, err)
	if cs.g.sendRefusal(cs.client, err) {
		return
	}
	cs.g.logins.fail(cs, time.Now())
	cs.g.opt.Log.Debug("client login failed", "err", err)
	if peerClosed(cs.raw) { // as with pg_isready, or psql before its password prompt
		return
	}
	why := rejectReason(reasonUnreachable)
	errors.As(err, &why)
	cs.g.countRejection(cs.port, string(why))
	cs.client.Fail(codeCannotConnectNow, cs.g.noServerMessage(ctx, err.Error()))
}

// clientTLSConfig returns the TLS configuration for kept sessions. Its RootCAs verify the cluster's servers.
func (g *Gateway) clientTLSConfig(ctx context.Context) (*tls.Config, error) {
	g.mu.Lock()
	conf, changes := g.clientTLS, g.keyChanges
	if _, linked := g.m.keepsSessions(); conf == nil && !linked && len(g.sessions) > 0 {
		conf = g.refusalTLS // nobody can be asked, and a cancel request must not wait
	}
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
	conf.SessionTicketsDisabled = true // as in Postgres, so drivers do not resume
	conf.RootCAs.AppendCertsFromPEM([]byte(a.CA))
	g.mu.Lock()
	if g.keyChanges == changes { // else the answer may be from before the change
		g.clientTLS, g.refusalTLS = conf, conf
	}
	g.mu.Unlock()
	return conf, nil
}

// dropCertificate makes the next client fetch the certificate and the CAs again (PROTOCOL 9.14).
func (g *Gateway) dropCertificate() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.clientTLS = nil
	g.keyChanges++
}

// authenticate performs a client's first login. The role's SCRAM verifier, or a mock one if it has none, is fetched while
// the server does its handshake and chooses the method.
func (g *Gateway) authenticate(ctx context.Context, c *pgsession.Client, server net.Conn) (*pgsession.Server, error) {
	user := c.Parameter("user")
	lookup := g.lookupEarly(ctx, user)
	return c.Authenticate(ctx, server, func(string) (pgsession.Verifier, error) {
		a, err := lookup()
		if err != nil {
			return pgsession.Verifier{}, err
		}
		return g.verifierIn(a, user)
	})
}

// maxEarlyLookups leaves most of a node's lookups to those who wait for one. A login that needs no verifier ends
// before its lookup does, so the limit on concurrent logins does not bound them.
const maxEarlyLookups = maxLookups / 8

// lookupEarly returns a function that yields a role's credentials. Their lookup begins now if there is room, and else at
// the first call.
func (g *Gateway) lookupEarly(ctx context.Context, user string) func() (LoginInfo, error) {
	lookup := sync.OnceValues(func() (LoginInfo, error) {
		return g.lookupLogin(ctx, user[:min(len(user), pgsession.NameMax)]) // Postgres truncates names too
	})
	if user == "" { // that would ask for a certificate, and the server refuses such a client
		return lookup
	}
	select {
	case g.earlyLookups <- struct{}{}:
		go func() {
			defer func() { <-g.earlyLookups }()
			_, _ = lookup()
		}()
	default:
	}
	return lookup
}

func (g *Gateway) verifierIn(a LoginInfo, user string) (pgsession.Verifier, error) {
	if err := g.authDelay.beginCheck(a.AuthDelay); err != nil {
		return pgsession.Verifier{}, err
	}
	if a.Verifier == "" {
		return pgsession.MockVerifier(user, g.mockSecret[:]).WithSalt(a.Salt), nil
	}
	return pgsession.ParseVerifier(a.Verifier)
}

// lookupLogin fetches a role's credentials from the nodes. It tries the primary first: a standby may not have replayed
// a password change yet. A late answer still counts.
func (g *Gateway) lookupLogin(ctx context.Context, user string) (LoginInfo, error) {
	id, answer, done := g.newLookup(nil)
	defer done()
	g.mu.Lock()
	var links []net.Conn
	primary, _ := g.m.primary()
	for _, n := range append([]cluster.NodeName{primary.Node}, slices.Sorted(maps.Keys(g.m.nodes))...) {
		if e := g.m.nodes[n]; e != nil && e.service.Cluster == g.m.chosen && g.links[e.link] != nil {
			links = append(links, g.links[e.link].conn)
		}
	}
	g.mu.Unlock()
	err, unanswered := errors.New("no node is linked"), 0
	await := func(limit time.Duration) (a LoginInfo, ok bool) {
		select {
		case a = <-answer:
			unanswered, err = unanswered-1, errors.New(a.Error)
			return a, a.Error == ""
		case <-time.After(limit):
			err = errors.New("a node did not answer")
		case <-ctx.Done():
			err = ctx.Err()
		}
		return a, false
	}
	for _, c := range links {
		if ctx.Err() != nil {
			return LoginInfo{}, ctx.Err()
		}
		if err = writeLine(c, LinkRequest{Login: &LoginLookup{Ticket: id, User: user}}); err != nil {
			continue
		}
		unanswered++
		if a, ok := await(lookupTimeout); ok {
			return a, nil
		}
	}
	for end := time.Now().Add(g.opt.Wait / 2); unanswered > 0 && ctx.Err() == nil && time.Now().Before(end); { // all may be slow
		if a, ok := await(time.Until(end)); ok {
			return a, nil
		}
	}
	return LoginInfo{}, err
}

// lookupOn asks the node of one link, which may be nil. Any failure is in the answer's Error.
func (g *Gateway) lookupOn(ctx context.Context, l *link, q LoginLookup, limit time.Duration) LoginInfo {
	ticket, answer, done := g.newLookup(l)
	defer done()
	a := LoginInfo{Error: "the link has ended"}
	q.Ticket = ticket
	if l != nil && writeLine(l.conn, LinkRequest{Login: &q}) == nil {
		select {
		case a = <-answer:
		case <-l.ended:
		case <-time.After(limit):
			a.Error = "the node did not answer"
		case <-ctx.Done():
			a.Error = ctx.Err().Error()
		}
	}
	return a
}

// pendingLookup is a LoginLookup that awaits its answer.
type pendingLookup struct {
	answer chan LoginInfo
	asked  *link // no other may answer, such as one to a holder of the gateway key; nil: any
}

// newLookup returns a ticket for a LoginLookup, and where its answers arrive until done is called.
func (g *Gateway) newLookup(asked *link) (ticket uint64, answer chan LoginInfo, done func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lastTicket++
	ticket, answer = g.lastTicket, make(chan LoginInfo, 1)
	g.pendingLookups[ticket] = pendingLookup{answer, asked}
	return ticket, answer, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.pendingLookups, ticket)
	}
}

// deliverLoginInfo hands a node's response to the login that waits for it.
func (g *Gateway) deliverLoginInfo(from *link, a LoginInfo) {
	g.mu.Lock()
	defer g.mu.Unlock()
	pending, found := g.pendingLookups[a.Ticket]
	if !found || (pending.asked != nil && pending.asked != from) {
		return
	}
	select {
	case pending.answer <- a:
	default: // another node has responded already
	}
}
