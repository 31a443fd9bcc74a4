// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// gated is a listener that can turn everybody away for a while.
type gated struct {
	net.Listener
	shut atomic.Bool
}

func (g *gated) Accept() (net.Conn, error) {
	c, err := g.Listener.Accept()
	if err == nil && g.shut.Load() {
		_ = c.Close()
	}
	return c, err
}

// cutOff ends the link to node a. No node tells of a later epoch, as when most machines have died.
func (l *lab) cutOff() {
	l.a.links.shut.Store(true)
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	_ = l.g.links[l.g.m.nodes["a"].link].conn.(*tls.Conn).NetConn().Close()
}

// TestPrimaryStaysAway: a session does not wait for ever for a primary that is out of reach (PROTOCOL 16.5).
func TestPrimaryStaysAway(t *testing.T) {
	l := newLab(t, time.Second)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	l.waitPrimary("a")
	c := l.client()
	l.say(c, hello)
	l.expect(c, "a"+hello)
	l.cutOff()
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatalf("the session: %v, want its end", err)
	}
}

// TestOrphansAreCancelled: the statement of a session that was given up is cancelled before the node counts as linked again.
func TestOrphansAreCancelled(t *testing.T) {
	l := newKept(t, time.Second, answers, nil)
	l.login()
	postgres := listen(t)
	l.g.mu.Lock()
	for _, s := range l.g.sessions {
		s.to.Port = postgres.Addr().(*net.TCPAddr).Port // where the request will go
	}
	l.g.mu.Unlock()
	l.cutOff()
	l.wait(func(k *kept) bool { return k.server == nil })
	l.a.links.shut.Store(false)
	_ = postgres.(*net.TCPListener).SetDeadline(time.Now().Add(patience))
	c, err := postgres.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	primary := l.g.Primary()
	m, err := pgproto3.NewBackend(c, c).ReceiveStartupMessage()
	if r, ok := m.(*pgproto3.CancelRequest); !ok || string(r.SecretKey) != serverSecret || primary != "" {
		t.Errorf("the server gets %+v (%v), while clients are led to %q", m, err, primary)
	}
}

// TestKeptPrimaryStaysAway: a statement that was sent is in doubt then. The connection to the server is reset and not closed: the kernel
// would go on sending the statement, and it might arrive after the client has looked for its effect.
func TestKeptPrimaryStaysAway(t *testing.T) {
	heard, ended := make(chan struct{}), make(chan error, 1)
	l := newKept(t, time.Second, func(b *pgproto3.Backend, c net.Conn) {
		_, _ = b.Receive()
		close(heard)
		_, err := c.Read(make([]byte, 1))
		ended <- err
	}, nil)
	c := l.login()
	query(c, "insert into t values (1)")
	<-heard
	l.cutOff()
	if code := until(t, c); code != "08007" {
		t.Errorf("the client is told %q", code)
	}
	if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the server reads %v", err)
	}
}
