// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// admitOnly makes a node admit one user, and answer so for hidden logins.
func admitOnly(n *fakeNode, user string, hidden clientauth.Verdict) {
	n.server.Check = func(_ context.Context, r clientauth.Request) (clientauth.Verdict, error) {
		switch {
		case !r.Client.IsValid() || !r.Gateway.IsValid():
			return "", errors.New("an address is missing")
		case r.Login == nil:
			return hidden, nil
		case string(r.Login.User) == user:
			return clientauth.Admitted, nil
		}
		return clientauth.Rejected, nil
	}
}

func (l *lab) loginError(user, sslmode string) string {
	c, err := pgconn.Connect(l.t.Context(), "postgres://"+user+":secret@"+l.address+"/app?sslmode="+sslmode)
	if err == nil {
		err = c.Exec(l.t.Context(), "select 1").Close()
		_ = c.Close(l.t.Context())
	}
	return fmt.Sprint(err)
}

// TestHBA: on every port, only a yes from the node lets a client in (PROTOCOL 16.23).
func TestHBA(t *testing.T) {
	const in, rejected = "<nil>", "pg_hba.conf rejects connection for host"
	for _, c := range []struct {
		name, user, plain, tls string
		change                 func(*lab, *Options)
	}{
		{"admitted", "app", in, in, func(*lab, *Options) {}},
		{"rejected", "bob", rejected, rejected, func(*lab, *Options) {}},
		{"off", "bob", in, in, func(_ *lab, o *Options) { o.HBA = false }},
		{"on at the node", "bob", rejected, rejected, func(l *lab, o *Options) { o.HBA, l.a.server.RequireCheck = false, true }},
		{"no verifiers", "app", in, "TLS hides", func(l *lab, _ *Options) { l.a.server.Login, l.b.server.Login = nil, nil }},
		{"end to end", "app", in, in, func(l *lab, _ *Options) {
			l.a.server.Login, l.b.server.Login = nil, nil
			admitOnly(l.a, "app", clientauth.Admitted)
		}},
		{"failed check", "app", "could not check", "could not check", func(l *lab, _ *Options) {
			l.port = max(l.port, ToStandby) // the first port would retry for all of Wait
			l.a.server.Check = func(context.Context, clientauth.Request) (clientauth.Verdict, error) {
				return clientauth.Admitted, errors.New("postgres is down")
			}
		}},
	} {
		for port := range numPorts {
			t.Run(fmt.Sprint(c.name, port), func(t *testing.T) {
				l := newSessionLab(t, testTimeout, answerQueries, nil, func(l *lab, o *Options) {
					l.port, o.HBA = port, true
					admitOnly(l.a, "app", clientauth.NeedsLogin)
					c.change(l, o)
				})
				l.waitPrimary("a")
				for sslmode, want := range map[string]string{"disable": c.plain, "require": c.tls} {
					if got := l.loginError(c.user, sslmode); !strings.Contains(got, want) {
						t.Errorf("sslmode=%s: %s, want %s", sslmode, got, want)
					}
				}
			})
		}
	}
}

// TestHBAAfterDeclinedEncryption: a client that may pass encrypted is checked again if it goes on in plaintext.
func TestHBAAfterDeclinedEncryption(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	postgres := listen(t)
	go acceptEach(postgres, func(c net.Conn) {
		for b := pgproto3.NewBackend(c, c); ; _, _ = c.Write([]byte{'N'}) {
			if _, err := b.ReceiveStartupMessage(); err != nil {
				return
			}
		}
	})
	l.a.port, opt.HBA = postgres.Addr().(*net.TCPAddr).Port, true
	admitOnly(l.a, "app", clientauth.Admitted)
	l.a.setService(view.Service{Epoch: 1, Writes: true})
	l.run(opt)
	c := l.client()
	for i, m := range []pgproto3.FrontendMessage{
		&pgproto3.GSSEncRequest{}, &pgproto3.SSLRequest{},
		&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "bob"}},
	} {
		packet, _ := m.Encode(nil)
		l.send(c, string(packet))
		l.expect(c, "NNE"[i:i+1])
	}
	if rest, _ := io.ReadAll(c); !strings.Contains(string(rest), "no encryption") {
		t.Errorf("the client reads %q", rest)
	}
}

// TestHBAAfterFailover: the new primary's rules decide whether a session goes on.
func TestHBAAfterFailover(t *testing.T) {
	for admitted, want := range map[string]string{"app": "", "bob": "57P01"} {
		l := newSessionLab(t, testTimeout, answerQueries, answerQueries, func(l *lab, o *Options) {
			o.HBA = true
			admitOnly(l.a, "app", "")
			admitOnly(l.b, admitted, "")
		})
		c := l.login()
		l.waitSession(func(cs *clientSession) bool { return cs.server != nil })
		l.b.publish(view.Service{Epoch: 2, Writes: true})
		l.waitSession(func(cs *clientSession) bool { return cs.server == nil && !cs.busy })
		query(c, "select 1")
		if got := firstErrorCode(t, c); got != want {
			t.Errorf("the new primary admits %s: SQLSTATE %q, want %q", admitted, got, want)
		}
	}
}

// TestFindClient: a node learns the client behind its own backend, and no other (PROTOCOL 16.24).
func TestFindClient(t *testing.T) {
	for port := range numPorts {
		seen := make(chan netip.AddrPort, 1)
		l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, c net.Conn) {
			seen <- remoteAddress(c)
			answerQueries(b, c)
		}, nil, func(l *lab, _ *Options) { l.port = port })
		c := l.login()
		query(c, "select 1")
		readUntilReady(t, c)
		b := clientauth.Backend{PID: c.PID, From: <-seen}
		if got, err := l.a.server.FindClient(t.Context(), b); err != nil || got.String() != c.Conn.LocalAddr().String() {
			t.Errorf("port %d: %s (%v), want %s", port, got, err, c.Conn.LocalAddr())
		}
		if got := l.g.findClient("b", b).Client; got.IsValid() {
			t.Errorf("port %d: the same PID on another node belongs to %s", port, got)
		}
		if got := l.g.findClient("a", clientauth.Backend{PID: c.PID + 1}).Client; got.IsValid() {
			t.Errorf("port %d: another backend belongs to %s", port, got)
		}
	}
}
