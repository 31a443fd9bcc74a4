// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/password"
)

// Fake startup packets, with their length prefix.
const (
	firstPacket  = "\x00\x00\x00\x09hello"
	secondPacket = "\x00\x00\x00\x09again"
)

// testTimeout bounds waits for what should happen at once.
const testTimeout = 10 * time.Second

// fakeNode is a node's PID 1 with a fake Postgres, which sends the node's name and then echoes.
type fakeNode struct {
	name     string
	server   *NodeServer
	now      atomic.Pointer[view.Service]
	nodes    atomic.Pointer[[]Node] // that it knows
	port     int
	links    *blockableListener
	conns    atomic.Int64 // accepted by Postgres
	received atomic.Int64 // bytes received by Postgres
	open     atomic.Int64 // transactions for which a switchover would wait
	login    atomic.Pointer[loginFunc]
}

type loginFunc func(ctx context.Context, user string) (LoginInfo, error)

// setLogin changes how the node of a session lab answers lookups, while it runs.
func (n *fakeNode) setLogin(f loginFunc) { n.login.Store(&f) }

// publish changes the node's service state, and notifies the gateways.
func (n *fakeNode) publish(s view.Service) {
	n.setService(s)
	n.server.Changed()
}

// setService changes the node's service state without notifying them.
func (n *fakeNode) setService(s view.Service) {
	s.Port = n.port
	n.now.Store(&s)
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", labHost+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	return ln
}

func startNode(t *testing.T, name string, key []byte) (*fakeNode, Node) {
	t.Helper()
	id, err := certs.Key{Clean: key}.Gateway(cluster.NodeName(name))
	if err != nil {
		t.Fatal(err)
	}
	conf := id.ServerTLS()
	conf.NextProtos = []string{Protocol}
	links, postgres := &blockableListener{Listener: listen(t)}, listen(t)
	n := &fakeNode{name: name, links: links, port: postgres.Addr().(*net.TCPAddr).Port}
	n.setService(view.Service{})
	n.server = NewNodeServer(func(context.Context) (view.Service, error) { return *n.now.Load(), nil }, slog.New(slog.DiscardHandler))
	n.server.Open = func(transactions int) { n.open.Store(int64(transactions)) }
	n.server.Screen = func(context.Context, clientauth.Screen) (clientauth.Screening, error) {
		return clientauth.Screening{Verdict: clientauth.Admitted}, nil
	}
	n.server.Replicated = func(context.Context) (flushed, replicated cluster.LSN, err error) { return 1, 1, nil }
	n.nodes.Store(&[]Node{})
	n.server.Nodes = func() []Node { return *n.nodes.Load() }
	go acceptEach(links, func(c net.Conn) { n.server.Serve(t.Context(), tls.Server(c, conf)) })
	go acceptEach(postgres, func(c net.Conn) {
		n.conns.Add(1)
		b := make([]byte, 100)
		for greeted := false; ; greeted = true {
			k, err := c.Read(b)
			if err != nil {
				return
			}
			n.received.Add(int64(k))
			if !greeted {
				_, _ = c.Write([]byte(n.name))
			}
			_, _ = c.Write(b[:k])
		}
	})
	return n, Node{Name: cluster.NodeName(name), Address: links.Addr().String()}
}

func acceptEach(ln net.Listener, serve func(net.Conn)) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			serve(c)
		}()
	}
}

// lab is a gateway for the nodes a and b.
type lab struct {
	t       *testing.T
	a, b    *fakeNode
	g       *Gateway
	address string
	port    PortKind // at address
	stop    func() error

	spareTimes spareTimes
}

func newLab(t *testing.T, wait time.Duration) *lab {
	t.Helper()
	l, opt := labNodes(t, wait)
	l.run(opt)
	return l
}

var labKey = []byte("a key that is stretched elsewhere")

// labNodes starts the nodes, and returns the options of a gateway for them.
func labNodes(t *testing.T, wait time.Duration) (*lab, Options) {
	t.Helper()
	id, err := certs.Key{Clean: labKey}.Gateway("gateway")
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{t: t, spareTimes: defaultSpareTimes}
	opt := Options{Loopback: true, Wait: wait, Log: slog.New(slog.DiscardHandler), Nodes: make([]Node, 2), TLS: func(n cluster.NodeName) *tls.Config { return id.ClientTLS(n) }}
	l.a, opt.Nodes[0] = startNode(t, "a", labKey)
	l.b, opt.Nodes[1] = startNode(t, "b", labKey)
	return l, opt
}

// run starts the gateway.
func (l *lab) run(opt Options) {
	ln := listen(l.t)
	l.address = ln.Addr().String()
	ctx, cancel := context.WithCancel(l.t.Context())
	ended := make(chan error, 1)
	l.g = New(opt)
	l.g.spares.times = l.spareTimes
	l.g.catalogWait.Store(int64(testTimeout)) // a busy machine must not decide about probes
	go func() { ended <- l.g.Run(ctx, map[PortKind]net.Listener{l.port: ln}) }()
	l.stop = sync.OnceValue(func() error { cancel(); return <-ended })
	l.t.Cleanup(func() { _ = l.stop() }) // a draining gateway redials its nodes, whose ports the next test may get
}

func (l *lab) client() net.Conn {
	l.t.Helper()
	c, err := net.Dial("tcp", l.address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(testTimeout))
	return c
}

func (l *lab) send(c net.Conn, text string) {
	l.t.Helper()
	if _, err := c.Write([]byte(text)); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) expect(c net.Conn, want string) {
	l.t.Helper()
	b := make([]byte, len(want))
	if n, err := io.ReadFull(c, b); err != nil || string(b) != want {
		l.t.Fatalf("the client reads %q (%v), want %q", b[:n], err, want)
	}
}

// connPair returns both ends of a TCP connection.
func connPair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	ln := listen(t)
	c, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	a, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = a.Close(), c.Close() })
	return a.(*net.TCPConn), c.(*net.TCPConn)
}

// fakeBackend is a fake Postgres backend for a logged-in client. The session ends when it returns.
type fakeBackend func(*pgproto3.Backend, net.Conn)

type labOption = func(*lab, *Options)

// newSessionLab returns a lab that keeps sessions. a is the primary.
func newSessionLab(t *testing.T, wait time.Duration, a, b fakeBackend, prepare ...labOption) *lab {
	t.Helper()
	stored := password.Verifier("secret", 1)
	l, opt := labNodes(t, wait)
	seen, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: string(labKey)}, "localhost")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(seen.Cert, seen.Key)
	if err != nil {
		t.Fatal(err)
	}
	for n, f := range map[*fakeNode]fakeBackend{l.a: a, l.b: b} {
		postgres := listen(t)
		n.port = postgres.Addr().(*net.TCPAddr).Port
		go acceptEach(postgres, func(c net.Conn) {
			if b := acceptLogin(t, c, stored, pair); b != nil {
				f(b, c)
			}
		})
		n.server.Login = func(ctx context.Context, user string) (LoginInfo, error) { return (*n.login.Load())(ctx, user) }
		n.setLogin(func(context.Context, string) (LoginInfo, error) {
			return LoginInfo{Verifier: stored, Cert: string(seen.Cert), Key: string(seen.Key)}, nil
		})
	}
	l.a.setService(view.Service{Epoch: 1, Writes: true})
	for _, f := range prepare {
		f(l, &opt)
	}
	l.run(opt)
	if a != nil { // a fake would not answer
		l.g.inspectionDelay.Store(int64(time.Hour))
	}
	return l
}

// acceptLogin is the server side of a SCRAM login.
func acceptLogin(t *testing.T, c net.Conn, stored string, pair tls.Certificate) *pgproto3.Backend {
	v, err := pgsession.ParseVerifier(stored)
	if err != nil {
		t.Error(err)
		return nil
	}
	b, check := pgproto3.NewBackend(c, c), &pgsession.SCRAMServer{Verifier: v}
	sendAll := func(all ...pgproto3.BackendMessage) {
		for _, m := range all {
			b.Send(m)
		}
		_ = b.Flush()
	}
	m, err := b.ReceiveStartupMessage()
	if _, ok := m.(*pgproto3.SSLRequest); ok {
		_, _ = c.Write([]byte{'S'})
		c = tls.Server(c, &tls.Config{Certificates: []tls.Certificate{pair}})
		b, check.Binding = pgproto3.NewBackend(c, c), pgsession.ChannelBinding(pair.Leaf)
		m, err = b.ReceiveStartupMessage()
	}
	if err != nil {
		return nil
	}
	if s, ok := m.(*pgproto3.StartupMessage); ok && s.Parameters["application_name"] == "pgquorum_gateway" {
		sendAll(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "53300"}) // a test's script is for its clients' connections
		return nil
	}
	sendAll(&pgproto3.AuthenticationSASL{AuthMechanisms: check.Mechanisms()})
	_ = b.SetAuthType(pgproto3.AuthTypeSASL)
	answer, _ := b.Receive()
	first, ok := answer.(*pgproto3.SASLInitialResponse)
	if !ok {
		return nil
	}
	challenge, err := check.Begin(first.AuthMechanism, first.Data)
	if err != nil {
		t.Error(err)
		return nil
	}
	sendAll(&pgproto3.AuthenticationSASLContinue{Data: challenge})
	_ = b.SetAuthType(pgproto3.AuthTypeSASLContinue)
	answer, _ = b.Receive()
	proof, ok := answer.(*pgproto3.SASLResponse)
	if !ok {
		return nil
	}
	last, _, err := check.End(proof.Data)
	if err != nil {
		t.Error(err)
		return nil
	}
	sendAll(&pgproto3.AuthenticationSASLFinal{Data: last}, &pgproto3.AuthenticationOk{}, &pgproto3.BackendKeyData{ProcessID: 1, SecretKey: []byte(serverSecret)}, ready)
	return b
}

var ready = &pgproto3.ReadyForQuery{TxStatus: 'I'}

// login returns a logged-in client, with extra connection options.
func (l *lab) login(options ...string) *pgconn.HijackedConn {
	l.t.Helper()
	h, err := hijack(l.t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode=disable"+strings.Join(options, ""))
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = h.Conn.Close() })
	_ = h.Conn.SetDeadline(time.Now().Add(testTimeout))
	return h
}

// hijack logs in, and takes the connection over from pgconn. After a slow write, pgconn leaves a read running in the
// background, which gets the next answer. So the result's Conn reads through the same reader as its Frontend.
func hijack(ctx context.Context, url string) (*pgconn.HijackedConn, error) {
	cfg, err := pgconn.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	var reader io.Reader
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		reader = r
		return pgproto3.NewFrontend(r, w)
	}
	c, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	h, err := c.Hijack()
	if err != nil {
		return nil, err
	}
	h.Conn = connWithReader{h.Conn, reader}
	return h, nil
}

type connWithReader struct {
	net.Conn
	reader io.Reader
}

func (c connWithReader) Read(b []byte) (int, error) { return c.reader.Read(b) }

// waitPrimary waits until the gateway routes to a node.
func (l *lab) waitPrimary(name cluster.NodeName) {
	l.t.Helper()
	for end := time.Now().Add(testTimeout); l.g.Primary() != name; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			l.t.Fatalf("the gateway does not learn that %s is the primary", name)
		}
	}
}

// waitSession waits until the gateway's only kept session meets a condition.
func (l *lab) waitSession(until func(*clientSession) bool) {
	l.t.Helper()
	for end := time.Now().Add(testTimeout); ; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		all := slices.Collect(maps.Values(l.g.sessions))
		l.g.mu.Unlock()
		if len(all) == 1 {
			all[0].mu.Lock()
			is := until(all[0])
			all[0].mu.Unlock()
			if is {
				return
			}
		}
		if time.Now().After(end) {
			l.t.Fatal("the client is not as wanted")
		}
	}
}

func query(c *pgconn.HijackedConn, text string) {
	c.Frontend.Send(&pgproto3.Query{String: text})
	_ = c.Frontend.Flush()
}

// readUntilReady reads up to ReadyForQuery, and returns the last SQLSTATE.
func readUntilReady(t *testing.T, c *pgconn.HijackedConn) (code string) {
	t.Helper()
	for {
		m, err := c.Frontend.Receive()
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			code = m.Code
		case *pgproto3.ReadyForQuery:
			return code
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// answerQueries answers every query with success.
func answerQueries(b *pgproto3.Backend, _ net.Conn) {
	for {
		if m, err := b.Receive(); err != nil {
			return
		} else if q, ok := m.(*pgproto3.Query); ok {
			if strings.Contains(q.String, "FROM pg_proc") { // the database has no routines
				b.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("version"), []byte("0"), nil, nil, nil, nil, nil}})
			}
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
			b.Send(ready)
			_ = b.Flush()
		}
	}
}

// firstErrorCode returns the SQLSTATE of the first error before ReadyForQuery, or "".
func firstErrorCode(t *testing.T, c *pgconn.HijackedConn) string {
	t.Helper()
	for {
		m, err := c.Frontend.Receive()
		if err != nil {
			t.Fatal(err)
		}
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			return m.Code
		case *pgproto3.ReadyForQuery:
			return ""
		}
	}
}

const serverSecret = "as long as one of protocol 3.2 is"
