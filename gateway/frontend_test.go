// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestCopy: some drivers send COPY data before CopyInResponse, and continue after an error. The server gets every byte,
// and none is taken for a statement.
func TestCopy(t *testing.T) {
	received := make(chan string, 10)
	l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, _ net.Conn) {
		for {
			m, err := b.Receive()
			if err != nil {
				return
			}
			switch m := m.(type) {
			case *pgproto3.Query:
				received <- m.String
				b.Send(&pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: "23505"})
				b.Send(ready)
				_ = b.Flush()
			case *pgproto3.CopyData:
				received <- fmt.Sprint(len(m.Data))
			default:
				received <- fmt.Sprintf("%T", m)
			}
		}
	}, nil)
	c := l.login()
	for range 2 { // the second time after an error
		c.Frontend.Send(&pgproto3.Query{String: "copy t from stdin"})
		c.Frontend.Send(&pgproto3.CopyData{Data: []byte("a row")})
		c.Frontend.Send(&pgproto3.CopyData{Data: bytes.Repeat([]byte("Q\x00\x00\x00\x0adrop\x00\x00"), 10000)})
		c.Frontend.Send(&pgproto3.CopyDone{})
		_ = c.Frontend.Flush()
		for _, want := range []string{"copy t from stdin", "5", "110000", "*pgproto3.CopyDone"} {
			select {
			case got := <-received:
				if got != want {
					t.Fatalf("the server receives %q, want %q", got, want)
				}
			case <-time.After(testTimeout):
				t.Fatalf("the server does not receive %q", want)
			}
		}
		if code := readUntilReady(t, c); code != "23505" {
			t.Fatalf("the client receives %q", code)
		}
	}
}

// TestQueuedIsNotSentLate: a statement queued for a primary never runs if its client has cancelled or disconnected
// (PROTOCOL 16.11).
func TestQueuedIsNotSentLate(t *testing.T) {
	for _, cancels := range []bool{true, false} {
		first := make(chan string, 1)
		l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, _ net.Conn) {
			m, _ := b.Receive()
			first <- fmt.Sprintf("%T", m)
		}, answerQueries)
		c := l.login()
		l.a.publish(view.Service{Epoch: 1})
		l.waitPrimary("")
		query(c, "insert")
		var session *clientSession
		l.waitSession(func(k *clientSession) bool { session = k; return k.queued })
		if cancels {
			l.g.forwardCancel(t.Context(), session.client.CancelKey)
			m, err := c.Frontend.Receive()
			if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Code != codeQueryCanceled {
				t.Errorf("the client receives %+v, %v", m, err)
			}
		} else {
			_ = c.Conn.Close()
			l.waitSession(func(k *clientSession) bool { return k.stopped || peerClosed(k.raw) })
		}
		l.a.publish(view.Service{Epoch: 1, Writes: true})
		if got := <-first; got == "*pgproto3.Query" {
			t.Errorf("cancels: %t; the server has got the statement", cancels)
		}
	}
}

// TestCancelledIsNotRepeated: a transaction's first statement is not retried once the client has cancelled it.
func TestCancelledIsNotRepeated(t *testing.T) {
	got, ends := make(chan struct{}), make(chan struct{})
	l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, _ net.Conn) {
		_, _ = b.Receive()
		close(got)
		<-ends
	}, answerQueries)
	c := l.login()
	query(c, "begin")
	<-got
	l.a.publish(view.Service{Epoch: 2})
	l.waitPrimary("")
	close(ends)
	var session *clientSession
	l.waitSession(func(k *clientSession) bool { session = k; return k.retrying })
	l.g.forwardCancel(t.Context(), session.client.CancelKey)
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	m, err := c.Frontend.Receive()
	if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Code != codeQueryCanceled {
		t.Errorf("the client receives %+v, %v", m, err)
	}
}

// TestQueueTimeout: a client that times out learns whether an earlier statement is in doubt.
func TestQueueTimeout(t *testing.T) {
	for sent, want := range map[bool]string{false: codeCannotConnectNow, true: "08007"} {
		unresponsive := func(b *pgproto3.Backend, _ net.Conn) {
			for {
				if _, err := b.Receive(); err != nil {
					return
				}
			}
		}
		l := newSessionLab(t, 300*time.Millisecond, unresponsive, answerQueries)
		conn := l.login()
		if sent {
			query(conn, "insert a")
			l.waitSession(func(k *clientSession) bool { return k.state.Waiting() })
		}
		l.a.publish(view.Service{Epoch: 1})
		l.waitPrimary("")
		query(conn, "insert b")
		if got := firstErrorCode(t, conn); got != want {
			t.Errorf("something was sent: %v; the client receives %s, want %s", sent, got, want)
		}
	}
}
