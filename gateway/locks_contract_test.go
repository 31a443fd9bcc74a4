// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

const advisoryLocks = "select count(*) from pg_locks where locktype = 'advisory'"

func (l *handoverLab) awaitValue(s *labServer, sql, want string) {
	l.t.Helper()
	pgtest.Wait(l.t, sql+" returns "+want, testTimeout, func() bool { return s.One(sql) == want })
}

// replaceLinks makes the gateways link to the primary's node again.
func (l *handoverLab) replaceLinks() {
	l.t.Helper()
	closed := map[*Gateway]uint64{}
	l.await("the link is replaced", func(g *Gateway) bool {
		to, serves := g.m.primary()
		if serves && closed[g] == 0 {
			closed[g] = to.Link
			_ = g.links[to.Link].conn.Close()
		}
		return serves && to.Link != closed[g]
	})
}

// expectEnd checks that an idle client is told of the end of its session without asking.
func (l *handoverLab) expectEnd(conn *pgconn.PgConn) {
	l.t.Helper()
	if got := (&labListener{conn: conn}).await(l.t.Context(), "nothing"); got != ends {
		l.t.Fatalf("the holder gets %q", got)
	}
}

// TestContractLocksMove: random locks of both modes and both kinds of key are held as often after switchovers as before, also if
// they change after one that is called off (PROTOCOL 16.36).
func TestContractLocksMove(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l, rng := newHandoverLab(t, pgLab), pgLab.Rand
		sessions := []*pgconn.PgConn{l.session(0, "set statement_timeout = '10s'|set search_path = ''"), l.session(1, "select 1"), l.listener(1).conn}
		calls, counts := make([][]string, len(sessions)), map[[2]int]int{} // by session and call
		for i := range sessions {
			calls[i] = []string{
				fmt.Sprintf("('%d'::int8)", math.MinInt64+int64(i)), fmt.Sprintf("(%d)", rng.Int64()), fmt.Sprintf("(%d, -1)", -i),
				"_shared(7)", "_shared(0, 7)", fmt.Sprintf("(%d)", 100+i), fmt.Sprintf("_shared(%d)", 100+i),
			}
		}
		change := func() {
			for range 40 {
				i, j := rng.IntN(len(sessions)), rng.IntN(len(calls[0]))
				function, by := "pg_try_advisory_lock", 1
				if counts[[2]int{i, j}] > 0 && rng.IntN(3) == 0 {
					function, by = "pg_advisory_unlock", -1
				}
				l.expect(sessions[i], "select "+function+calls[i][j], "t")
				counts[[2]int{i, j}] += by
			}
		}
		for range 2 {
			change()
			l.hold()
			l.awaitDrain(0)
			l.awaitValue(l.next, advisoryLocks, l.old.One(advisoryLocks))
			l.callOff()
			l.awaitValue(l.next, advisoryLocks, "0")
			change()
			l.switchover()
		}
		l.hold() // the target falls behind, and clients go on until it has caught up
		l.awaitDrain(0)
		paused := l.serving
		paused.Next = l.old.node.now.Load().Next
		l.old.node.publish(paused)
		change()
		l.drain = time.Second // their spares are closed, so the sessions get all of it to release their locks
		l.switchover()
		l.switchover() // and one without a statement since the last
		for i, conn := range sessions {
			for j, call := range calls[i] {
				for range counts[[2]int{i, j}] {
					l.expect(conn, "select pg_advisory_unlock"+call, "t")
				}
			}
		}
		l.awaitValue(l.old, advisoryLocks, "0")
		l.expect(sessions[2], "select pg_listening_channels()", "jobs")
	})
}

// TestContractLockCompetitors: a client that waits for a lock gets it neither while it is counted, nor at the next primary, until
// its holder releases it (PROTOCOL 16.36).
func TestContractLockCompetitors(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l := newHandoverLab(t, pgLab)
		l.drain = time.Second
		const lock, waiters = "select pg_advisory_lock(1)", advisoryLocks + " and not granted"
		holder, waiter := l.session(0, lock+"|"+lock), l.session(1, "select 1")
		l.replaceLinks() // a leader's session is older than most links
		waited := waiter.Exec(t.Context(), lock)
		l.awaitValue(l.old, waiters, "1")
		l.hold()
		l.awaitValue(l.next, advisoryLocks, "1")
		l.gateways[0].waitSession(func(cs *clientSession) bool { return cs.locks.spare != nil })
		l.awaitValue(l.old, waiters, "1")
		l.old.One("select pg_terminate_backend(pid) from pg_locks where not granted") // as the node does first (PROTOCOL 10.1.j)
		end := l.stop()
		l.promote()
		direct := l.old.Conn().Exec(t.Context(), lock) // before the holder is resumed
		l.awaitValue(l.old, waiters, "1")
		l.serve(end)
		if waited.Close() == nil {
			t.Error("the competitor has got the lock at the old primary")
		}
		l.expect(holder, "select pg_advisory_unlock(1)", "t")
		l.expect(holder, waiters, "1")
		l.expect(holder, "select pg_advisory_unlock(1)", "t")
		if err := direct.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestContractLocksInDoubt: a holder ends if its lock was free at any time, or its server has crashed. It is told before a client
// of another gateway gets the lock (PROTOCOL 16.36).
func TestContractLocksInDoubt(t *testing.T) {
	const terminate = "select pg_terminate_backend(pid) from pg_locks where locktype = 'advisory'"
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l := newHandoverLab(t, pgLab)
		for _, fault := range []string{"the standby has the lock", "the backend ends", "the spare ends", "the primary crashes"} {
			t.Log(fault)
			holder, other := l.session(0, "select pg_advisory_lock(1)"), l.session(1, "select 1")
			if strings.HasPrefix(fault, "the standby") {
				pgtest.Query(t, l.next.Conn(), "select pg_advisory_lock(1)")
			}
			l.hold()
			l.awaitDrain(0)
			l.awaitValue(l.next, advisoryLocks, "1")
			stop := l.stop
			switch fault {
			case "the backend ends":
				l.old.One(terminate)
				l.awaitValue(l.next, advisoryLocks, "0")
			case "the primary crashes":
				stop = l.crash
			default:
				l.next.One(terminate)
			}
			end := stop()
			l.promote()
			l.serve(end)
			l.expect(other, "select pg_advisory_lock(1)", "")
			for _, cs := range l.gateways[0].g.allSessions() {
				cs.mu.Lock()
				if !cs.failed {
					t.Errorf("%s: two clients hold the lock", fault)
				}
				cs.mu.Unlock()
			}
			l.expectEnd(holder)
			_ = other.Close(t.Context())
			if fault != "the primary crashes" {
				l.follow()
			}
		}
	})
}
