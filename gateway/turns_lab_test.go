// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The tests of PROTOCOL 16.35 that need a whole gateway.

// tenants logs in one session to each of so many databases, and uses it.
func (l *lab) tenants(n int) (all []*pgconn.HijackedConn) {
	l.t.Helper()
	for i := range n {
		c := l.login(fmt.Sprint("&database=tenant", i))
		_ = c.Conn.SetDeadline(time.Now().Add(6 * testTimeout))
		query(c, "select 1")
		readUntilReady(l.t, c)
		all = append(all, c)
	}
	return all
}

// expectAnswers fails unless each session's query succeeds.
func (l *lab) expectAnswers(all []*pgconn.HijackedConn) {
	l.t.Helper()
	for i, c := range all {
		if code := firstErrorCode(l.t, c); code != "" {
			l.t.Fatalf("session %d of %d gets %s", i+1, len(all), code)
		}
	}
}

// slowCatalogs is a server that calls read for each query of a catalog. If that returns false, the query times out.
func slowCatalogs(read func() bool) fakeBackend {
	return func(b *pgproto3.Backend, _ net.Conn) {
		for {
			m, err := b.Receive()
			if err != nil {
				return
			}
			q, isQuery := m.(*pgproto3.Query)
			switch {
			case !isQuery:
				continue
			case !strings.Contains(q.String, "FROM pg_proc"):
			case read():
				b.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("version"), []byte("0"), nil, nil, nil, nil, nil}})
			default:
				b.Send(&pgproto3.ErrorResponse{Severity: "ERROR", Code: codeQueryCanceled})
			}
			b.Send(ready)
			_ = b.Flush()
		}
	}
}

// TestManyDatabasesTakeTurns: the catalogs are read a few at a time, and no client's time runs out while that advances.
func TestManyDatabasesTakeTurns(t *testing.T) {
	t.Parallel()
	const wait, each = 2 * time.Second, 500 * time.Millisecond
	const sessions = concurrentTurns * int((wait+reauthTimeout)/each+2)
	var reading atomic.Int64
	loaded := slowCatalogs(func() bool {
		defer reading.Add(-1)
		crowded := reading.Add(1) > 3*concurrentTurns // a slow dial makes the server seem distant
		time.Sleep(each)
		return !crowded
	})
	l := newSessionLab(t, wait, answerQueries, loaded)
	all := l.tenants(sessions)
	l.promote(l.b, 2)
	for _, c := range all {
		query(c, "select 1")
	}
	l.expectAnswers(all)
}

// TestSecondFailoverInQueue: sessions that still wait for their turn go on to the next primary.
func TestSecondFailoverInQueue(t *testing.T) {
	t.Parallel()
	hung := slowCatalogs(func() bool { <-t.Context().Done(); return true })
	l := newSessionLab(t, testTimeout, answerQueries, hung)
	all := l.tenants(8 * concurrentTurns)
	l.promote(l.b, 2)
	for _, c := range all {
		query(c, "select 1")
	}
	l.waitUntil("sessions wait in both queues", func(m *Machine) bool {
		to, _ := m.primary()
		queues := &l.g.links[to.Link].queues
		return queues.resumes.length() > 0 && queues.awaitedCatalogs.length() > 0
	})
	l.promote(l.a, 3)
	l.expectAnswers(all)
}

func (q *turnQueue) length() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting)
}

// TestLostTransactionsAwaitTheirCatalog: the last database in the queue gets 40001 like the first.
func TestLostTransactionsAwaitTheirCatalog(t *testing.T) {
	t.Parallel()
	const each = 500 * time.Millisecond
	inTransaction := func(b *pgproto3.Backend, _ net.Conn) {
		for _, err := b.Receive(); err == nil; _, err = b.Receive() {
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
			b.Send(&pgproto3.ReadyForQuery{TxStatus: 'T'})
			_ = b.Flush()
		}
	}
	l := newSessionLab(t, testTimeout, inTransaction, answerQueries, func(l *lab, _ *Options) {
		l.b.server.RequireCheck = true
		l.b.server.Check = func(context.Context, clientauth.Request) (clientauth.Verdict, error) {
			time.Sleep(each) // this is how slow a login is
			return clientauth.Admitted, nil
		}
	})
	all := l.tenants(maxConnecting + 2*maxConnectingInBacklog*int(rollbackCatalogWait/each))
	l.promote(l.b, 2)
	for i, c := range all {
		if query(c, "select 1"); firstErrorCode(t, c) != "40001" {
			t.Fatalf("session %d of %d is not told of a rollback", i+1, len(all))
		}
	}
}

// TestLoginIsRepeatedAfterLongQueue: the time behind other logins does not use up that for retries.
func TestLoginIsRepeatedAfterLongQueue(t *testing.T) {
	t.Parallel()
	const wait, each = 2 * time.Second, 50 * time.Millisecond
	var flaky sync.Once
	var promotedAt atomic.Pointer[time.Time]
	dropped := make(chan struct{})
	server := func(b *pgproto3.Backend, c net.Conn) {
		_, _ = b.Receive() // the first query of a turn
		time.Sleep(each)
		drops := false
		if time.Since(*promotedAt.Load()) > wait+each {
			flaky.Do(func() { drops = true })
		}
		if drops {
			close(dropped)
			return
		}
		b.Send(ready)
		_ = b.Flush()
		answerQueries(b, c)
	}
	l := newSessionLab(t, wait, answerQueries, server)
	all := l.tenants(concurrentTurns * int(wait/each+10))
	l.promote(l.b, 2)
	promotedAt.Store(new(time.Now()))
	for _, c := range all {
		query(c, "select 1")
	}
	l.expectAnswers(all)
	select {
	case <-dropped:
	default:
		t.Error("no login has failed")
	}
}
