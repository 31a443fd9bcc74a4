// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

func TestClearances(t *testing.T) {
	var c clearances
	began := time.Now()
	at := func(seconds int) time.Time { return began.Add(time.Duration(seconds) * time.Second) }
	expect := func(what string, sent int, want bool) {
		t.Helper()
		if c.grant(at(sent), at(sent+3)) != want {
			t.Errorf("%s: cleared is not %t", what, want)
		}
	}
	c.noteServer(at(0))
	expect("the first loss", 1, true)
	c.noteServer(at(300)) // there was no primary for long
	expect("another statement of that loss", 2, true)
	c.noteServer(at(325))
	expect("a retry at the next server", 329, false)
	expect("a later loss", 331, true)
	c.noteServer(at(335))
	expect("a retry after that", 336, false)
}

// serverWithTransactions answers every query but "hog". A transaction never ends.
func serverWithTransactions(b *pgproto3.Backend, _ net.Conn) {
	for {
		m, err := b.Receive()
		if err != nil {
			return
		}
		if q, isQuery := m.(*pgproto3.Query); isQuery && q.String != "hog" {
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("OK")})
			b.Send(&pgproto3.ReadyForQuery{TxStatus: 'T'})
			_ = b.Flush()
		}
	}
}

// loginWithCatalog returns a session in a database that is known to have no routines. Otherwise no rollback is certain.
func (l *lab) loginWithCatalog(sslmode string) *pgconn.HijackedConn {
	conn := l.login("&sslmode=" + sslmode)
	l.waitSession(func(cs *clientSession) bool {
		cs.routines.shared.store(&pgsession.Catalog{}, time.Now().Add(time.Hour))
		return true
	})
	return conn
}

// onServerSocket calls use with the socket of the only session, once that has a server.
func (l *lab) onServerSocket(use func(cs *clientSession, fd int) (done bool)) {
	l.t.Helper()
	l.waitSession(func(cs *clientSession) (done bool) {
		if cs.server == nil {
			return false
		}
		raw, err := cs.server.server.SyscallConn()
		return err == nil && raw.Control(func(fd uintptr) { done = use(cs, int(fd)) }) == nil && done
	})
}

// dropFromServer loses all packets that the session's server sends. That server still gets the statements, which is the worst case.
func (l *lab) dropFromServer() {
	l.t.Helper()
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	l.onServerSocket(func(_ *clientSession, fd int) bool {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll) == nil
	})
}

// sendUnanswered returns when a statement is in the kernel, and is acknowledged or not.
func (l *lab) sendUnanswered(c *pgconn.HijackedConn, sql string, acknowledged bool) {
	l.t.Helper()
	var before uint64
	l.waitSession(func(cs *clientSession) bool {
		before = cs.server.Wire().Written()
		return true
	})
	query(c, sql)
	l.onServerSocket(func(cs *clientSession, fd int) bool {
		written := cs.server.Wire().Written() > before
		queued, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		return written && err == nil && (queued == 0) == acknowledged
	})
}

// TestUnacknowledgedStatement: a statement is a suspect of a crash only if the server's machine has acknowledged a part of it.
func TestUnacknowledgedStatement(t *testing.T) {
	begun := []string{"begin", "insert"}
	cases := []struct {
		name                        string
		answered, acknowledged, not []string
		want                        string
	}{
		{"in a transaction", begun, nil, []string{"hog"}, "40001"},
		{"acknowledged", begun, []string{"hog"}, nil, "57P02"},
		{"only what follows it is not, and is longer with TLS", begun, []string{"hog"}, []string{"hog", "hog", "hog"}, "57P02"},
		{"COMMIT", begun, nil, []string{"commit"}, "08007"},
		{"outside a transaction", nil, nil, []string{"insert"}, "08007"},
	}
	for path, options := range map[string][]labOption{"direct": nil, "tunnel": {withTunnels}} {
		for _, sslmode := range []string{"disable", "require"} {
			for _, c := range cases {
				t.Run(path+"/"+sslmode+"/"+c.name, func(t *testing.T) {
					t.Parallel()
					l := newSessionLab(t, testTimeout, serverWithTransactions, serverWithTransactions, options...)
					conn := l.loginWithCatalog(sslmode)
					for _, sql := range c.answered {
						query(conn, sql)
						readUntilReady(t, conn)
					}
					for _, sql := range c.acknowledged {
						l.sendUnanswered(conn, sql, true)
					}
					l.dropFromServer()
					for _, sql := range c.not {
						l.sendUnanswered(conn, sql, false)
					}
					l.b.publish(view.Service{Epoch: 2, Writes: true})
					if got := firstErrorCode(t, conn); got != c.want {
						t.Errorf("the client gets %q, want %q", got, c.want)
					}
				})
			}
		}
	}
}

// TestStatementThatKillsMachines: a statement that kills each machine before that has acknowledged it is invited only once, also
// if its client retries in a new session.
func TestStatementThatKillsMachines(t *testing.T) {
	l := newSessionLab(t, testTimeout, serverWithTransactions, serverWithTransactions)
	for i, elect := range []func(){
		func() { l.b.publish(view.Service{Epoch: 2, Writes: true}) },
		func() { l.a.publish(view.Service{Epoch: 3, Writes: true}) },
	} {
		conn := l.loginWithCatalog("disable")
		for _, sql := range []string{"begin", "insert"} {
			query(conn, sql)
			readUntilReady(t, conn)
		}
		l.dropFromServer()
		l.sendUnanswered(conn, "hog", false)
		elect()
		if got, want := firstErrorCode(t, conn), []string{"40001", "57P02"}[i]; got != want {
			t.Errorf("attempt %d gets %q, want %q", i+1, got, want)
		}
		_ = conn.Conn.Close()
		l.waitNoSession()
	}
}

func (l *lab) waitNoSession() {
	l.t.Helper()
	for end := time.Now().Add(testTimeout); !l.g.withTable(func(*routingTable) bool { return len(l.g.sessions) == 0 }); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			l.t.Fatal("the session has not ended")
		}
	}
}
