// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestShutdownWithBlockedClient: a client that sends and never reads does not block the gateway's shutdown.
func TestShutdownWithBlockedClient(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, _ net.Conn) {
		_, _ = b.Receive()
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'T'})
		_ = b.Flush()
	}, answerQueries)
	c := l.login()
	query(c, "something in a transaction")
	readUntilReady(t, c) // and then the server ends
	l.waitSession(func(k *clientSession) bool { return k.state.MustIntercept() })
	syncs := bytes.Repeat([]byte{'S', 0, 0, 0, 4}, 1<<12)
	for n := 1; n > 0; {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
		var err error
		if n, err = c.Conn.Write(syncs); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
	}
	ended := make(chan error, 1)
	go func() { ended <- l.stop() }()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(drainTimeout + time.Second):
		t.Error("the gateway does not stop")
	}
}

// shutDown shuts the gateway down. wait fails the test unless it stops in time.
func (l *lab) shutDown() (wait func()) {
	ended, limit := make(chan error, 1), time.Now().Add(drainTimeout/2)
	go func() { ended <- l.stop() }()
	return func() {
		l.t.Helper()
		select {
		case err := <-ended:
			if err != nil {
				l.t.Error(err)
			}
		case <-time.After(time.Until(limit)):
			l.t.Error("the gateway does not stop")
		}
	}
}

// TestStopAfterTransactions: a stopping gateway lets an open transaction finish, and then ends the session.
func TestStopAfterTransactions(t *testing.T) {
	l := newSessionLab(t, testTimeout, func(b *pgproto3.Backend, _ net.Conn) {
		for {
			m, err := b.Receive()
			if err != nil {
				return
			}
			if q, ok := m.(*pgproto3.Query); ok {
				state := byte('T')
				if q.String == "commit" {
					state = 'I'
				}
				b.Send(&pgproto3.ReadyForQuery{TxStatus: state})
				_ = b.Flush()
			}
		}
	}, answerQueries)
	c, idle := l.login(), l.login()
	query(idle, "commit")
	readUntilReady(t, idle)
	query(c, "begin")
	readUntilReady(t, c)
	wait := l.shutDown()
	expectDismissal(t, idle.Frontend)
	l.waitSession(func(k *clientSession) bool { return k.draining })
	for end := time.Now().Add(linkIdleTimeout / 3); time.Now().Before(end); time.Sleep(linkIdleTimeout / 30) { // a heartbeat, in which links may end
		query(c, "insert")
		readUntilReady(t, c)
	}
	query(c, "commit")
	if code := readUntilReady(t, c); code != "" {
		t.Errorf("the client receives %s", code)
	}
	expectDismissal(t, c.Frontend)
	wait()
}

func expectDismissal(t *testing.T, c *pgproto3.Frontend) {
	t.Helper()
	m, err := c.Receive()
	if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Severity != "FATAL" || e.Code != "57P01" {
		t.Errorf("between transactions the client gets %v (%v)", m, err)
	}
	if m, err := c.Receive(); !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		t.Errorf("and then %v (%v)", m, err)
	}
}

// TestStopBeforeLogin: clients that have not logged in yet do not block the gateway's shutdown.
func TestStopBeforeLogin(t *testing.T) {
	const hello = "\x00\x00\x00\x12\x00\x03\x00\x00user\x00app\x00\x00"
	asked := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	c := asked.client()
	asked.send(c, hello)
	asked.expect(c, "R") // the authentication request
	asked.shutDown()()

	g, ln := New(Options{Wait: testTimeout, Log: slog.New(slog.DiscardHandler)}), listen(t) // it knows no node
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- g.Run(ctx, map[PortKind]net.Listener{ToPrimary: ln}) }()
	waits := &lab{t: t, address: ln.Addr().String(), stop: func() error { cancel(); return <-ended }}
	for range 10 {
		waits.send(waits.client(), hello)
	}
	waits.shutDown()()
}

// TestShutdownWithoutPrimary: a statement that waits for a primary is told of the shutdown, and not of a time that has not passed.
func TestShutdownWithoutPrimary(t *testing.T) {
	l := newSessionLab(t, time.Hour, serverWithTransactions, answerQueries)
	c := l.login()
	query(c, "begin") // an idle session would be dismissed at once
	readUntilReady(t, c)
	l.b.publish(view.Service{Epoch: 2})
	l.waitSession(func(cs *clientSession) bool { return cs.server == nil && !cs.busy })
	query(c, "select 1")
	l.waitSession(func(cs *clientSession) bool { return cs.queued })
	go l.stop()
	m, err := c.Frontend.Receive()
	if e, isError := m.(*pgproto3.ErrorResponse); !isError || e.Code != "57P01" || e.Message != msgShuttingDown {
		t.Errorf("the client gets %v, %v", m, err)
	}
}
