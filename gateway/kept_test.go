// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/certs"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
	"github.com/pgquorum/pgquorum/lookup"
	"github.com/pgquorum/pgquorum/pgctl/password"
)

// serve is what a Postgres does for a client that has logged in. The session ends when it returns.
type serve func(*pgproto3.Backend, net.Conn)

// newKept is a lab with a kept port. a is the primary.
func newKept(t *testing.T, wait time.Duration, a, b serve) *lab {
	t.Helper()
	stored := password.Verifier("secret", 1)
	l, opt := labNodes(t, wait)
	seen, err := certs.Postgres(labKey, "localhost")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(seen.Cert, seen.Key)
	if err != nil {
		t.Fatal(err)
	}
	for n, f := range map[*node]serve{l.a: a, l.b: b} {
		postgres := listen(t)
		n.port = postgres.Addr().(*net.TCPAddr).Port
		go each(postgres, func(c net.Conn) {
			if b := letIn(t, c, stored, pair); b != nil {
				f(b, c)
			}
		})
		n.host.Login = func(context.Context, string) (Answer, error) {
			return Answer{Verifier: stored, Cert: string(seen.Cert), Key: string(seen.Key)}, nil
		}
	}
	l.a.turns(view.Service{Epoch: 1, Writes: true})
	l.run(opt)
	return l
}

// letIn is Postgres' part of a login with a password.
func letIn(t *testing.T, c net.Conn, stored string, pair tls.Certificate) *pgproto3.Backend {
	v, err := pgsession.ParseVerifier(stored)
	if err != nil {
		t.Error(err)
		return nil
	}
	b, check := pgproto3.NewBackend(c, c), &pgsession.Check{Verifier: v}
	say := func(all ...pgproto3.BackendMessage) {
		for _, m := range all {
			b.Send(m)
		}
		_ = b.Flush()
	}
	m, err := b.ReceiveStartupMessage()
	if _, ok := m.(*pgproto3.SSLRequest); ok {
		_, _ = c.Write([]byte{'S'})
		c = tls.Server(c, &tls.Config{Certificates: []tls.Certificate{pair}})
		b, check.Binding = pgproto3.NewBackend(c, c), pgsession.Binding(pair.Leaf)
		_, err = b.ReceiveStartupMessage()
	}
	if err != nil {
		return nil
	}
	say(&pgproto3.AuthenticationSASL{AuthMechanisms: check.Mechanisms()})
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
	say(&pgproto3.AuthenticationSASLContinue{Data: challenge})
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
	say(&pgproto3.AuthenticationSASLFinal{Data: last}, &pgproto3.AuthenticationOk{}, &pgproto3.BackendKeyData{ProcessID: 1, SecretKey: []byte(serverSecret)}, ready)
	return b
}

var ready = &pgproto3.ReadyForQuery{TxStatus: 'I'}

// login is a client that has logged in, with these options as well.
func (l *lab) login(options ...string) *pgconn.HijackedConn {
	l.t.Helper()
	c, err := pgconn.Connect(l.t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode=disable"+strings.Join(options, ""))
	if err != nil {
		l.t.Fatal(err)
	}
	h, err := c.Hijack()
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = h.Conn.Close() })
	_ = h.Conn.SetDeadline(time.Now().Add(patience))
	return h
}

// waitPrimary waits until the gateway leads clients to a node.
func (l *lab) waitPrimary(name cluster.NodeName) {
	l.t.Helper()
	for end := time.Now().Add(patience); l.g.Primary() != name; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			l.t.Fatalf("the gateway does not hear that %s is the primary", name)
		}
	}
}

// wait waits until a gateway's only client is as wanted.
func (l *lab) wait(until func(*kept) bool) {
	l.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		all := slices.Collect(maps.Values(l.g.kept))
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

// until reads what a client is told up to ReadyForQuery, and returns the last error's code.
func until(t *testing.T, c *pgconn.HijackedConn) (code string) {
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

// answers serves every statement.
func answers(b *pgproto3.Backend, _ net.Conn) {
	for {
		if m, err := b.Receive(); err != nil {
			return
		} else if _, ok := m.(*pgproto3.Query); ok {
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
			b.Send(ready)
			_ = b.Flush()
		}
	}
}

// TestDefect: if the gateway cannot follow a client, because of a defect of its own, it ends that session and no other.
func TestDefect(t *testing.T) {
	l := newKept(t, patience, answers, nil)
	victim := l.login()
	l.wait(func(k *kept) bool { k.s = new(pgsession.Session); return true }) // it has no maps, and cannot remember a portal
	other := l.login()
	victim.Frontend.Send(&pgproto3.Parse{Query: "begin"})
	victim.Frontend.Send(&pgproto3.Bind{})
	_ = victim.Frontend.Flush()
	if m, err := victim.Frontend.Receive(); err == nil {
		t.Errorf("the session that cannot be followed goes on: %T", m)
	}
	if query(other, "select 1"); until(t, other) != "" {
		t.Error("another session is hurt")
	}
}

// TestCopy: some drivers send COPY data at once, before the server has asked for them, and go on when it has refused them. The server gets
// every byte, and nothing in them is taken for a statement.
func TestCopy(t *testing.T) {
	heard := make(chan string, 10)
	l := newKept(t, patience, func(b *pgproto3.Backend, _ net.Conn) {
		for {
			m, err := b.Receive()
			if err != nil {
				return
			}
			switch m := m.(type) {
			case *pgproto3.Query:
				heard <- m.String
				b.Send(&pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: "23505"})
				b.Send(ready)
				_ = b.Flush()
			case *pgproto3.CopyData:
				heard <- fmt.Sprint(len(m.Data))
			default:
				heard <- fmt.Sprintf("%T", m)
			}
		}
	}, nil)
	c := l.login()
	for range 2 { // the second time after an error
		c.Frontend.Send(&pgproto3.Query{String: "copy t from stdin"})
		c.Frontend.Send(&pgproto3.CopyData{Data: []byte("a row")})
		c.Frontend.Send(&pgproto3.CopyData{Data: bytes.Repeat([]byte("Q\x00\x00\x00\x0adrop\x00\x00"), 10000)})
		c.Frontend.Send(&pgproto3.CopyDone{})
		_ = c.Frontend.Flush()
		for _, want := range []string{"copy t from stdin", "5", "110000", "*pgproto3.CopyDone"} {
			select {
			case got := <-heard:
				if got != want {
					t.Fatalf("the server hears %q, want %q", got, want)
				}
			case <-time.After(patience / 5):
				t.Fatalf("the server does not hear %q", want)
			}
		}
		if code := until(t, c); code != "23505" {
			t.Fatalf("the client is told %q", code)
		}
	}
}

// TestHalfARow: a client that has a part of a long row when the server ends must not take anything else for the rest of it.
func TestHalfARow(t *testing.T) {
	l := newKept(t, patience, func(b *pgproto3.Backend, c net.Conn) {
		_, _ = b.Receive()
		_, _ = c.Write(append([]byte{'D', 0, 1, 0, 0}, make([]byte, 50000)...))
	}, nil)
	c := l.login()
	query(c, "select")
	_ = c.Conn.SetReadDeadline(time.Now().Add(time.Second))
	if got, err := io.ReadAll(c.Conn); len(got) != 50005 || err != nil {
		t.Errorf("the client gets %d bytes, and then %v; the last ones are %q", len(got), err, got[max(0, len(got)-50):])
	}
}

// TestSilentServer: a new primary that accepts and then says nothing holds neither the client nor the gateway.
func TestSilentServer(t *testing.T) {
	l := newKept(t, 300*time.Millisecond, answers, nil)
	silent := listen(t)
	l.b.port = silent.Addr().(*net.TCPAddr).Port
	c := l.login()
	l.b.says(view.Service{Epoch: 2, Writes: true})
	l.waitPrimary("b")
	query(c, "select 1")
	if m, err := c.Frontend.Receive(); err != nil {
		t.Fatal(err)
	} else if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Severity != "FATAL" {
		t.Errorf("the client gets %v", m)
	}
	for end := time.Now().Add(patience / 5); ; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		n := len(l.g.sessions)
		l.g.mu.Unlock()
		if n == 0 {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%d sessions are left", n)
		}
	}
}

// TestDeafClient: who sends and never reads does not keep the gateway from stopping.
func TestDeafClient(t *testing.T) {
	l := newKept(t, patience, func(b *pgproto3.Backend, _ net.Conn) {
		_, _ = b.Receive()
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'T'})
		_ = b.Flush()
	}, answers)
	c := l.login()
	query(c, "something in a transaction")
	until(t, c) // and then the server ends
	l.wait(func(k *kept) bool { return k.s.Mute() })
	syncs := bytes.Repeat([]byte{'S', 0, 0, 0, 4}, 1<<12)
	for n := 1; n > 0; {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
		var err error
		if n, err = c.Conn.Write(syncs); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
	}
	ended := make(chan error, 1)
	go func() { ended <- l.stop() }()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(farewell + time.Second):
		t.Error("the gateway does not stop")
	}
}

// TestKeepsNone: if one node does not say how users log in, bytes are passed through as on the port that always does that.
func TestKeepsNone(t *testing.T) {
	l := newKept(t, patience, answers, answers)
	l.b.host.Login = nil
	l.b.host.Changed()
	for end := time.Now().Add(patience); !l.g.table(func(t *table) bool {
		return t.nodes["a"] != nil && t.nodes["b"] != nil && t.nodes["b"].spoke && !t.nodes["b"].logins
	}); {
		if time.Now().After(end) {
			t.Fatal("the nodes are not linked")
		}
		time.Sleep(time.Millisecond)
	}
	c := l.login()
	query(c, "select 1")
	until(t, c)
	if l.g.mu.Lock(); len(l.g.kept) > 0 {
		t.Error("the session is kept")
	}
	l.g.mu.Unlock()
}

// TestNewUser: the primary is asked how a client logs in. A standby may not know a new user yet.
func TestNewUser(t *testing.T) {
	l := newKept(t, patience, nil, answers)
	seen, _ := l.a.host.Login(t.Context(), "")
	seen.Verifier = ""
	l.a.host.Login = func(context.Context, string) (Answer, error) { return seen, nil }
	l.a.says(view.Service{Epoch: 2})
	l.b.says(view.Service{Epoch: 2, Writes: true})
	c := l.login()
	query(c, "select 1")
	until(t, c)
}

// TestSlowLogins: while a node looks up how somebody logs in, it still says whether it serves.
func TestSlowLogins(t *testing.T) {
	l := newKept(t, patience, answers, answers)
	l.a.host.Login = func(ctx context.Context, _ string) (Answer, error) { <-ctx.Done(); return Answer{}, ctx.Err() }
	c, err := l.g.dial(t.Context(), &lookup.Dialer{}, l.g.opt.Nodes[0])
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range uint64(2 * loginsMax) {
		if err := say(c, Question{Login: &Request{Ticket: i, User: "app"}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := say(c, Question{Ask: 7}); err != nil {
		t.Fatal(err)
	}
	_ = c.SetReadDeadline(time.Now().Add(askLimit / 2))
	answered := false
	_ = lines(c, func(n News, _ int) {
		if answered = answered || n.Answer == 7; answered {
			_ = c.SetReadDeadline(time.Now())
		}
	})
	if !answered {
		t.Error("the node does not say whether it serves")
	}
}

// TestComeAndGo: whenever clients leave and primaries change, nothing is left of them.
func TestComeAndGo(t *testing.T) {
	l := newKept(t, patience, answers, answers)
	l.login()
	before := runtime.NumGoroutine()
	var clients sync.WaitGroup
	for seed := range uint64(40) {
		clients.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 0))
			for range 5 {
				c, err := pgconn.Connect(t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode="+[]string{"disable", "prefer"}[seed%2])
				if err != nil {
					t.Error(err)
					return
				}
				h, _ := c.Hijack()
				for range rng.IntN(20) {
					query(h, "select 1")
					if rng.IntN(5) > 0 {
						_, _ = h.Frontend.Receive()
					}
				}
				_ = h.Conn.Close()
			}
		})
	}
	done := make(chan struct{})
	go func() { clients.Wait(); close(done) }()
	for epoch := cluster.Epoch(2); ; epoch++ {
		select {
		case <-done:
			l.wait(func(*kept) bool { return true }) // the first client
			for end := time.Now().Add(patience); runtime.NumGoroutine() > before+5; time.Sleep(time.Millisecond) {
				if time.Now().After(end) {
					b := make([]byte, 1<<20)
					t.Fatalf("%d goroutines were there, and now\n%s", before, b[:runtime.Stack(b, true)])
				}
			}
			return
		case <-time.After(200 * time.Millisecond):
			n := []*node{l.a, l.b}[epoch%2]
			n.says(view.Service{Epoch: epoch, Writes: true})
		}
	}
}

// TestExpiredPassword: whom Postgres does not let in any more, although the stored password is right, is told so at once.
func TestExpiredPassword(t *testing.T) {
	l := newKept(t, patience, answers, answers)
	seen, _ := l.a.host.Login(t.Context(), "")
	seen.Verifier = password.Verifier("secret", 1) // Postgres makes one up then
	l.a.host.Login = func(context.Context, string) (Answer, error) { return seen, nil }
	ctx, cancel := context.WithTimeout(t.Context(), patience/5)
	defer cancel()
	_, err := pgconn.Connect(ctx, "postgres://app:secret@"+l.address+"/app?sslmode=disable")
	if e := (*pgconn.PgError)(nil); !errors.As(err, &e) || e.Code != "28P01" {
		t.Errorf("the client gets %v", err)
	}
}

// TestKeptAfterARelink: a link that breaks and stands again a moment later does no harm to a kept session: the primary and its epoch are the
// same, and its Postgres has never stopped.
func TestKeptAfterARelink(t *testing.T) {
	l := newKept(t, 2*time.Second, answers, answers)
	c := l.login()
	query(c, "select 1")
	if code := until(t, c); code != "" {
		t.Fatal(code)
	}
	l.g.mu.Lock()
	before := l.g.m.nodes["a"].link
	_ = l.g.links[before].conn.(*tls.Conn).NetConn().Close()
	l.g.mu.Unlock()
	for end := time.Now().Add(patience); !l.g.table(func(t *table) bool {
		e := t.nodes["a"]
		return e != nil && e.link != before && e.says.Writes
	}); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no new link")
		}
	}
	began := time.Now()
	query(c, "select 1")
	if code := answer(t, c); code != "" {
		t.Fatalf("after %v the client is told %s", time.Since(began), code)
	}
}
