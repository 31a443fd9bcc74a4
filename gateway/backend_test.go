// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestServerLostMidRow: a client that has part of a long row when the server dies gets no other bytes after it.
func TestServerLostMidRow(t *testing.T) {
	l := newSessionLab(t, time.Hour, func(b *pgproto3.Backend, c net.Conn) {
		_, _ = b.Receive()
		_, _ = c.Write(append([]byte{'D', 0, 1, 0, 0}, make([]byte, 50000)...))
	}, nil)
	c := l.login()
	query(c, "insert into t default values returning *")
	if got, err := io.ReadAll(c.Conn); len(got) != 50005 || err != nil {
		t.Errorf("the client gets %d bytes, and then %v; the last ones are %q", len(got), err, got[max(0, len(got)-50):])
	}
	if got := l.g.stats().Commits; got.Unknown != 1 {
		t.Errorf("counted %+v, want one unknown outcome", got)
	}
}

// TestClientAndServerCloseTogether: a client and its server may end in the same moment.
func TestClientAndServerCloseTogether(t *testing.T) {
	l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, _ net.Conn) { _, _ = b.Receive() }, answerQueries)
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for range 200 {
				h, err := hijack(t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode=disable")
				if err != nil {
					t.Error(err)
					return
				}
				query(h, "select 1") // the server ends then
				_ = h.Conn.Close()
			}
		})
	}
	clients.Wait()
}
