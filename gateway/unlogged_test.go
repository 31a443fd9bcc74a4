// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// answerBesideUnlogged is answerQueries in a database that has an unlogged table. The query "hang up" ends the connection
// after its answer.
func answerBesideUnlogged(b *pgproto3.Backend, _ net.Conn) {
	for {
		m, err := b.Receive()
		if err != nil {
			return
		}
		q, ok := m.(*pgproto3.Query)
		if !ok {
			continue
		}
		if strings.Contains(q.String, "FROM pg_proc") {
			b.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("version"), []byte("0"), nil, nil, nil, nil, nil}})
			b.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("routine"), []byte("a table"), []byte("unlogged"), []byte("v"), nil, []byte("t"), nil}})
		}
		b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
		b.Send(ready)
		if b.Flush() != nil || q.String == "hang up" {
			return
		}
	}
}

// TestUnloggedRows: beside an unlogged table, a session goes on only where its rows are known to be (PROTOCOL 16.13.a).
func TestUnloggedRows(t *testing.T) {
	for _, c := range []struct {
		name   string
		before uint64
		after  view.Service
		want   string
	}{
		{"a clean restart", 7, view.Service{Epoch: 1, UnloggedID: 7}, ""},
		{"a crash", 7, view.Service{Epoch: 1, UnloggedID: 8}, "57P01"},
		{"a switchover with a copy", 7, view.Service{Epoch: 2, UnloggedID: 7}, ""},
		{"a switchover without one", 7, view.Service{Epoch: 2, UnloggedID: 8}, "57P01"},
		{"a node that does not say", 0, view.Service{Epoch: 1}, "57P01"},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newSessionLab(t, testTimeout, answerBesideUnlogged, nil, func(l *lab, _ *Options) {
				l.a.setService(view.Service{Epoch: 1, Writes: true, UnloggedID: c.before})
			})
			conn := l.login()
			query(conn, "hang up")
			readUntilReady(t, conn)
			l.waitSession(func(cs *clientSession) bool { return cs.server == nil && !cs.busy })
			c.after.Writes = true
			l.a.setService(c.after) // the gateway may learn of it only when it asks for the node's yes
			query(conn, "select 1")
			if got := firstErrorCode(t, conn); got != c.want {
				t.Errorf("the client receives %q, want %q", got, c.want)
			}
		})
	}
}
