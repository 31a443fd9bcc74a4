// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// TestNoCancel: a client that gives up a statement does not have the server cancel it.
func TestNoCancel(t *testing.T) {
	var dialled atomic.Int32
	opt := Options{
		Lookup: func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			dialled.Add(1)
			ours, theirs := net.Pipe()
			go dieAtFirstStatement(theirs)
			return ours, nil
		},
	}
	c, err := opt.newClient("host=db user=app sslmode=disable", nil)
	if err != nil {
		t.Fatal(err)
	}
	outcome, err := c.do(t.Context(), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "commit")
		<-conn.PgConn().CleanupDone()
		return err
	})
	if outcome != ledger.Unknown || dialled.Load() != 1 {
		t.Errorf("%v (%v), with %d connections", outcome, err, dialled.Load())
	}
}

func dieAtFirstStatement(c io.ReadWriteCloser) {
	defer c.Close()
	b := pgproto3.NewBackend(c, c)
	first, _ := b.ReceiveStartupMessage()
	if _, ok := first.(*pgproto3.StartupMessage); !ok {
		return
	}
	b.Send(&pgproto3.AuthenticationOk{})
	b.Send(&pgproto3.BackendKeyData{ProcessID: 1, SecretKey: []byte{1, 2, 3, 4}})
	b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	if b.Flush() == nil {
		_, _ = b.Receive()
	}
}
