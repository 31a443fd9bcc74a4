// SPDX-License-Identifier: Apache-2.0

package connlimit

import (
	"net"
	"testing"
)

type conn struct {
	net.Conn
	from   string
	closed bool
}

func (c *conn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.from)} }

func (c *conn) Close() error { c.closed = true; return nil }

func TestOldestIsClosed(t *testing.T) {
	l := New(2)
	a, b, c, d := &conn{}, &conn{}, &conn{}, &conn{}
	if l.Add(a) || l.Add(b) || a.closed || b.closed {
		t.Fatal("a connection was closed below the limit")
	}
	if !l.Add(c) || !a.closed || b.closed || l.Remove(a) {
		t.Fatal("the oldest connection was not closed")
	}
	if !l.Remove(b) || l.Remove(b) || b.closed || l.Add(d) {
		t.Fatal("a connection that was removed still counts")
	}
}

// TestFloodEvictsItsOwnConnections: a client that opens many connections does not evict those of others.
func TestFloodEvictsItsOwnConnections(t *testing.T) {
	l := New(3)
	honest, first := &conn{from: "192.0.2.1"}, &conn{from: "192.0.2.66"}
	l.Add(honest)
	l.Add(first)
	for range 10 {
		l.Add(&conn{from: "192.0.2.66"})
	}
	if honest.closed || !first.closed {
		t.Errorf("closed: the legitimate one %v, the flooder's first %v", honest.closed, first.closed)
	}
}
