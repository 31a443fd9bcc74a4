// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"fmt"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestHeldIsNotSentLate: a statement that waits for a primary never runs if its client has cancelled it, or has left (PROTOCOL 16.11).
func TestHeldIsNotSentLate(t *testing.T) {
	for _, cancels := range []bool{true, false} {
		first := make(chan string, 1)
		l := newKept(t, patience, func(b *pgproto3.Backend, _ net.Conn) {
			m, _ := b.Receive()
			first <- fmt.Sprintf("%T", m)
		}, answers)
		c := l.login()
		l.a.says(view.Service{Epoch: 1})
		l.waitPrimary("")
		query(c, "insert")
		var session *kept
		l.wait(func(k *kept) bool { session = k; return k.held })
		if cancels {
			l.g.cancel(t.Context(), session.client.CancelKey)
			m, err := c.Frontend.Receive()
			if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Code != cancelled {
				t.Errorf("the client is told %+v, %v", m, err)
			}
		} else {
			_ = c.Conn.Close()
			l.wait(func(k *kept) bool { return k.stopped || gone(k.raw) })
		}
		l.a.says(view.Service{Epoch: 1, Writes: true})
		if got := <-first; got == "*pgproto3.Query" {
			t.Errorf("cancels: %t; the server has got the statement", cancels)
		}
	}
}

// TestCancelledIsNotRepeated: neither does the first statement of a transaction, which the last primary has not answered.
func TestCancelledIsNotRepeated(t *testing.T) {
	got, ends := make(chan struct{}), make(chan struct{})
	l := newKept(t, patience, func(b *pgproto3.Backend, _ net.Conn) {
		_, _ = b.Receive()
		close(got)
		<-ends
	}, answers)
	c := l.login()
	query(c, "begin")
	<-got
	l.a.says(view.Service{Epoch: 2})
	l.waitPrimary("")
	close(ends)
	var session *kept
	l.wait(func(k *kept) bool { session = k; return k.repeats })
	l.g.cancel(t.Context(), session.client.CancelKey)
	l.b.says(view.Service{Epoch: 2, Writes: true})
	m, err := c.Frontend.Receive()
	if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Code != cancelled {
		t.Errorf("the client is told %+v, %v", m, err)
	}
}
