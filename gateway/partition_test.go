// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// awayAfter is Options.Wait in these tests, and thus how long a node may be unlinked.
const awayAfter = 2 * time.Second

// blockableListener is a listener that can drop all connections.
type blockableListener struct {
	net.Listener
	mu       sync.Mutex
	blocked  bool
	accepted []net.Conn
}

func (g *blockableListener) Accept() (net.Conn, error) {
	c, err := g.Listener.Accept()
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.accepted = append(g.accepted, c); g.blocked {
		_ = c.Close()
	}
	return c, nil
}

// setBlocked also drops a link that is still in its handshake, which closeLink cannot find.
func (g *blockableListener) setBlocked(blocked bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.blocked = blocked; blocked {
		for _, c := range g.accepted {
			_ = c.Close()
		}
	}
}

// cutOff cuts the link to node a. No node reports a later epoch, as when a majority is down.
func (l *lab) cutOff() {
	l.a.links.setBlocked(true)
	l.closeLink("a")
}

func (l *lab) closeLink(node cluster.NodeName) {
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	if a := l.g.m.nodes[node]; a != nil && l.g.links[a.link] != nil {
		_ = l.g.links[a.link].conn.(*tls.Conn).NetConn().Close()
	}
}

// TestRelayWithUnreachablePrimary: a session does not wait forever for an unreachable primary (PROTOCOL 16.5).
func TestRelayWithUnreachablePrimary(t *testing.T) {
	t.Parallel()
	l := newLab(t, awayAfter)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	l.waitPrimary("a")
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
	l.cutOff()
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatalf("the session: %v, want its end", err)
	}
}

// TestOrphansAreCancelled: an abandoned session's statement is cancelled before the node counts as linked again.
func TestOrphansAreCancelled(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, awayAfter, answerQueries, nil)
	l.waitPrimary("a")
	l.login()
	l.waitSession(func(k *clientSession) bool { return k.server != nil }) // the client is told first
	postgres := listen(t)
	l.g.mu.Lock()
	for _, s := range l.g.conns {
		s.to.Port = postgres.Addr().(*net.TCPAddr).Port // where the request will go
	}
	l.g.mu.Unlock()
	l.cutOff()
	l.waitSession(func(k *clientSession) bool { return k.server == nil })
	l.a.links.setBlocked(false)
	_ = postgres.(*net.TCPListener).SetDeadline(time.Now().Add(testTimeout))
	c, err := postgres.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	primary := l.g.Primary()
	m, err := pgproto3.NewBackend(c, c).ReceiveStartupMessage()
	if r, ok := m.(*pgproto3.CancelRequest); !ok || string(r.SecretKey) != serverSecret || primary != "" {
		t.Errorf("the server gets %+v (%v), while clients are routed to %q", m, err, primary)
	}
}

// TestSessionWithUnreachablePrimary: a statement that was sent is in doubt. The server connection is reset, not closed: the
// kernel would keep sending the statement, and it might arrive after the client has checked for its effect.
func TestSessionWithUnreachablePrimary(t *testing.T) {
	t.Parallel()
	l, c, ended := awayWithStatement(t, awayAfter)
	l.cutOff()
	if code := readUntilReady(t, c); code != "08007" {
		t.Errorf("the client receives %q", code)
	}
	if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the server reads %v", err)
	}
}

// TestClientGivesUpFirst: the statement of a client that disconnects first is cancelled too.
func TestClientGivesUpFirst(t *testing.T) {
	l, c, _ := awayWithStatement(t, time.Hour)
	l.cutOff()
	l.waitPrimary("")
	_ = c.Conn.Close()
	for end := time.Now().Add(testTimeout); !l.g.withTable(func(*routingTable) bool { return len(l.g.orphans["a"]) > 0 }); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("nothing is to be cancelled")
		}
	}
}

// awayWithStatement returns a client whose statement the server has received and does not answer. ended gets the result
// of the server's next read.
func awayWithStatement(t *testing.T, wait time.Duration) (l *lab, c *pgconn.HijackedConn, ended chan error) {
	t.Helper()
	received, ended := make(chan struct{}), make(chan error, 1)
	l = newSessionLab(t, wait, func(b *pgproto3.Backend, c net.Conn) {
		_, _ = b.Receive()
		close(received)
		_, err := c.Read(make([]byte, 1))
		ended <- err
	}, nil)
	l.waitPrimary("a")
	c = l.login()
	query(c, "insert into t values (1)")
	<-received
	return l, c, ended
}
