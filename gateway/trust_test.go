// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/internal/lookup"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/password"
)

// trustGateway makes a node block the gateways that do not guard its trust, and gives every visible login this verdict.
func trustGateway(n *fakeNode, verdict clientauth.Verdict) {
	n.server.RequireCheck = true
	n.server.Shut = func(context.Context, netip.Addr) string { return "it is trusted" }
	n.server.Check = func(_ context.Context, r clientauth.Request) (clientauth.Verdict, error) {
		switch {
		case r.Age <= 0 || r.Age > testTimeout:
			return "", fmt.Errorf("the connection's age is %s", r.Age)
		case r.Login == nil && !verdict.LetsIn():
			return clientauth.NeedsLogin, nil
		}
		return verdict, nil
	}
}

// trustEverybody gives the primary a Postgres that asks for no password, and returns its count of logins.
func trustEverybody(l *lab) *atomic.Int64 {
	files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: string(labKey)}, "localhost")
	pair, pairErr := tls.X509KeyPair(files.Cert, files.Key)
	if err = errors.Join(err, pairErr); err != nil {
		l.t.Fatal(err)
	}
	l.a.setLogin(func(_ context.Context, user string) (LoginInfo, error) {
		info := LoginInfo{Cert: string(files.Cert), Key: string(files.Key), CA: string(files.CA)}
		if user == "app" {
			info.Verifier = password.Verifier("secret", 1)
		}
		return info, nil
	})
	postgres, logins := listen(l.t), &atomic.Int64{}
	l.a.port = postgres.Addr().(*net.TCPAddr).Port
	l.a.setService(view.Service{Epoch: 1, Writes: true})
	go acceptEach(postgres, func(c net.Conn) {
		b := pgproto3.NewBackend(c, c)
		m, err := b.ReceiveStartupMessage()
		if _, ok := m.(*pgproto3.SSLRequest); ok {
			_, _ = c.Write([]byte{'S'})
			c = tls.Server(c, &tls.Config{Certificates: []tls.Certificate{pair}})
			b = pgproto3.NewBackend(c, c)
			_, err = b.ReceiveStartupMessage()
		}
		if err != nil {
			return
		}
		logins.Add(1)
		b.Send(&pgproto3.AuthenticationOk{})
		b.Send(&pgproto3.BackendKeyData{ProcessID: 1, SecretKey: []byte(serverSecret)})
		b.Send(ready)
		_ = b.Flush()
		answerQueries(b, c)
	})
	return logins
}

// TestTrustedGateway: on every port, a server that trusts the gateway sees only the clients that have passed their own rule
// (PROTOCOL 16.9).
func TestTrustedGateway(t *testing.T) {
	const in, wrong = "<nil>", "password authentication failed"
	unchanged := func(*lab) {}
	for _, c := range []struct {
		name, credentials string
		verdict           clientauth.Verdict
		want              string
		change            func(*lab)
	}{
		{"trusted client", "app", clientauth.Admitted, in, unchanged},
		{"right password", "app:secret", clientauth.NeedsPassword, in, unchanged},
		{"wrong password", "app:guess", clientauth.NeedsPassword, wrong, unchanged},
		{"no password", "app", clientauth.NeedsPassword, wrong, unchanged},
		{"no verifier on the server's node", "bob:secret", clientauth.NeedsPassword, wrong, unchanged}, // b still has one
		{"no entry", "app:secret", clientauth.NoEntry, "no pg_hba.conf entry", unchanged},
		{"another method", "app:secret", clientauth.OtherMethod, "differently", unchanged},
		{"no lookups", "app:secret", clientauth.NeedsPassword, "differently", func(l *lab) { l.a.server.Login, l.b.server.Login = nil, nil }},
	} {
		for port := range numPorts {
			t.Run(fmt.Sprint(c.name, port), func(t *testing.T) {
				var logins *atomic.Int64
				l := newSessionLab(t, testTimeout, answerQueries, nil, func(l *lab, _ *Options) {
					l.port, logins = port, trustEverybody(l)
					trustGateway(l.a, c.verdict)
					c.change(l)
				})
				l.waitPrimary("a")
				for _, sslmode := range []string{"disable", "require"} {
					conn, err := pgconn.Connect(t.Context(), "postgres://"+c.credentials+"@"+l.address+"/app?sslmode="+sslmode)
					if err == nil {
						err = errors.Join(conn.Exec(t.Context(), "select 1").Close(), conn.Close(t.Context()))
					}
					if !strings.Contains(fmt.Sprint(err), c.want) {
						t.Errorf("sslmode=%s: %v, want %s", sslmode, err, c.want)
					}
				}
				if c.want != in && logins.Load() > 0 {
					t.Error("the server has logged a refused client in")
				}
			})
		}
	}
}

// TestServerAsksAfterAll: a client notices nothing if the server no longer trusts the gateway, or never did.
func TestServerAsksAfterAll(t *testing.T) {
	for _, verdict := range []clientauth.Verdict{clientauth.NeedsPassword, clientauth.TrustLost} {
		for port := range numPorts {
			l := newSessionLab(t, testTimeout, answerQueries, nil, func(l *lab, _ *Options) {
				l.port = port
				trustGateway(l.a, verdict)
			})
			l.waitPrimary("a")
			for _, sslmode := range []string{"disable", "require"} {
				if got := l.loginError("app", sslmode); got != "<nil>" {
					t.Errorf("%s, port %d, sslmode=%s: %s", verdict, port, sslmode, got)
				}
			}
		}
	}
}

// TestFailoverToTrust: a kept session is not asked for its password again, and does not go on without that check.
func TestFailoverToTrust(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries, func(l *lab, _ *Options) { trustGateway(l.b, clientauth.NeedsPassword) })
	c := l.login()
	l.waitSession(func(cs *clientSession) bool { return cs.server != nil })
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	l.waitSession(func(cs *clientSession) bool { return cs.server == nil && !cs.busy })
	query(c, "select 1")
	if got := firstErrorCode(t, c); got != "57P01" {
		t.Errorf("SQLSTATE %q", got)
	}
}

// TestTrustBlocksUnguardedGateway: only a node that has every login checked lifts its block.
func TestTrustBlocksUnguardedGateway(t *testing.T) {
	for _, c := range []struct{ required, blocked bool }{{true, false}, {false, true}} {
		l, opt := labNodes(t, testTimeout)
		trustGateway(l.a, clientauth.Admitted)
		l.a.server.RequireCheck = c.required
		link, err := New(opt).dialNode(t.Context(), &lookup.Dialer{}, opt.Nodes[0])
		if err != nil {
			t.Fatal(err)
		}
		err = writeLine(link, LinkRequest{Ask: 1, gatewayBaseline: supportedGateway})
		var update NodeUpdate
		for lines := json.NewDecoder(link); err == nil && update.Answer == 0; {
			update = NodeUpdate{}
			err = lines.Decode(&update)
		}
		if err != nil || (update.Shut != "") != c.blocked {
			t.Errorf("%+v: blocked by %q (%v)", c, update.Shut, err)
		}
		_ = link.Close()
	}
}

// TestKeyHolderNamesNoAddress: a node judges by the address from which the link comes, whatever its other end claims.
func TestKeyHolderNamesNoAddress(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	judged := make(chan netip.Addr, 1)
	l.a.server.Check = func(_ context.Context, r clientauth.Request) (clientauth.Verdict, error) {
		judged <- r.Gateway
		return clientauth.NoEntry, nil
	}
	link, err := New(opt).dialNode(t.Context(), &lookup.Dialer{}, opt.Nodes[0])
	if err != nil {
		t.Fatal(err)
	}
	defer link.Close()
	l.send(link, `{"login":{"ticket":1,"check":{"client":"192.0.2.1","Gateway":"192.0.2.2","encryption":"no"}}}`+"\n")
	select {
	case got := <-judged:
		if want := link.LocalAddr().(*net.TCPAddr).IP.String(); got.String() != want {
			t.Errorf("the gateway counts as %s, not %s", got, want)
		}
	case <-time.After(testTimeout):
		t.Fatal("the node checks nothing")
	}
}

// TestOnlyTheAskedNodeAnswers: whoever has the gateway key can pose as a node, but gives no verdict for another.
func TestOnlyTheAskedNodeAnswers(t *testing.T) {
	g, asked, other := New(Options{}), &link{}, &link{}
	ticket, answer, done := g.newLookup(asked)
	defer done()
	g.deliverLoginInfo(other, LoginInfo{Ticket: ticket, Verdict: clientauth.Admitted})
	g.deliverLoginInfo(asked, LoginInfo{Ticket: ticket, Verdict: clientauth.Rejected})
	if got := (<-answer).Verdict; got != clientauth.Rejected {
		t.Errorf("the verdict is %q", got)
	}
}
