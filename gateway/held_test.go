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
