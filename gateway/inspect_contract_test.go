// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// announce has the primary wait for open transactions, until the gateway has inspected its sessions.
func (c *failoverLab) announce() {
	c.t.Helper()
	c.primary().publish(view.Service{Epoch: c.epoch, Holds: true})
	c.waitPrepared()
}

func (c *failoverLab) waitPrepared() {
	c.t.Helper()
	pgtest.Wait(c.t, "the gateway is ready for a switchover", testTimeout, func() bool {
		return c.g.withTable(func(t *routingTable) bool { return t.primaryDraining() && c.g.preparing == 0 })
	})
}

// ask returns the first value of a query, or the SQLSTATE of its error. Its parameter, if any, is 1.
func ask(ctx context.Context, conn *pgconn.PgConn, sql string) string {
	r := conn.ExecParams(ctx, sql, slices.Repeat([][]byte{[]byte("1")}, strings.Count(sql, "$1::")), nil, nil, nil).Read()
	if r.Err != nil {
		return codeOf(r.Err)
	}
	return string(r.Rows[0][0])
}

func codeOf(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

const ends = "57P01"

// sessionState is what a client does, and what a query returns after a switchover, after a crash that follows at once,
// and after one that follows an inspection. Empty is the same as the one before.
type sessionState struct{ did, ask, planned, crash, laterCrash string }

var sessionStates = []sessionState{
	// It holds nothing any more.
	{"declare c cursor with hold for select 1|fetch c|close c", "select 1", "1", "", ""},
	{`declare "C c" cursor with hold for select 1|declare d cursor with hold for select 1|close "C c"`, "select 1", ends, "", ""},
	{"listen a|unlisten *", "select 1", "1", "", ""},
	{"listen a|begin|unlisten a|rollback", "select count(*) from pg_listening_channels()", "1", ends, ""},
	{"select pg_advisory_lock(1)|select pg_advisory_unlock_all()", "select 1", "1", "", ""},
	{"select pg_advisory_lock(2)|select pg_advisory_unlock(2)", "select 1", "1", ends, "1"},
	{"select pg_advisory_lock_shared(3), pg_advisory_lock_shared(3)|select pg_advisory_unlock_shared(3)", "select 1", ends, "", ""},
	{"prepare a as select 1|deallocate a", "select count(*) from pg_prepared_statements", "0", "", ""},
	{"create temp table t ()|drop table t", "select 1", "1", ends, "1"},
	{"begin|create temp table t () on commit drop|commit", "select 1", "1", ends, "1"},
	{"create temp table t ()", "select 1", ends, "", ""},
	{"do 'begin end'", "select 1", "1", ends, "1"},
	{"select length('" + strings.Repeat("long ", 8000) + "')", "select 1", "1", ends, "1"},
	{"select nextval('s')|select currval('s'), lastval()", "select nextval('s') = lastval()", "t", "", ""},
	// It misses a value of the old server.
	{"select nextval('s')", "select lastval()", ends, "", ""},
	{"select nextval('s')", "select latest()", ends, "", ""},
	// Words in literals.
	{"select 'create a temp file', $$pg_advisory_lock(1); set_config($$", "select 1", "1", "", ""},
	{"set search_path = public, pg_temp", "show search_path", "public, pg_temp", "", ""},
	{"set search_path = pg_temp, public", "select 1", ends, "", ""},
	// What can be carried over.
	{"prepare a (int) as select $1 + 1|execute a (1)", "execute a (6)", "7", ends, "7"},
	{"set timezone = 'Asia/Tokyo'|select set_config('app.a', $$1, true)$$, false)", "select current_setting('app.a') || current_setting('timezone')", "1, true)Asia/Tokyo", ends, "1, true)Asia/Tokyo"},
	{"begin|set app.a = '1'|savepoint a|set app.a = '2'|rollback to a|commit", "show app.a", "1", ends, "1"},
	{`set app.a = 'é\'|set names 'latin1'`, "select encode(convert_to(current_setting('app.a'), 'utf8'), 'hex')", "c3a95c", ends, "c3a95c"},
	{"begin|set local app.a = '7'|set app.a from current|commit", "show app.a", "7", ends, "7"},
	{`simple: select E'it\'s'; set app.a = 'c:\'; select 1`, "show app.a", `c:\`, "", ""},
	{"select set_config(lower('app.a'), '1', false)", "select 1", ends, "", ""},
	{"do 'begin set app.a = 1; end'", "select 1", ends, "", ""},
}

// TestContractInspection: a session ends only while it holds something that cannot move (PROTOCOL 16.19).
func TestContractInspection(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		pgtest.Query(t, f.pg.Conn(), "create sequence s; create function latest() returns bigint language sql as 'select currval(''s'')'")
		for _, c := range sessionStates {
			f.checkState(c)
		}
		f.oldTimeZone()
	})
}

// TestContractFinishing: a switchover lets a client finish with what it has just acquired, and then keeps its session
// (PROTOCOL 16.11).
func TestContractFinishing(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newFailing(t, lab), t.Context()
		f.g.inspectionDelay.Store(int64(time.Hour))
		f.g.finishTimeout.Store(int64(testTimeout))
		pgtest.Query(t, f.pg.Conn(), "create sequence s")
		for begin, finish := range map[string]string{
			"declare c cursor with hold for select 1": "fetch c|close c",
			"select pg_advisory_lock(1)":              "select 1|select pg_advisory_unlock(1)",
			"create temp table t ()":                  "table t|drop table t",
			"select nextval('s')":                     "SELECT LASTVAL()",
		} {
			conn := f.execAll(f.login(ctx), begin)
			f.primary().publish(view.Service{Epoch: f.epoch, Holds: true})
			pgtest.Wait(t, "the gateway knows of the switchover", testTimeout, f.g.primaryDraining.Load)
			f.execAll(conn, finish)
			f.waitPrepared()
			f.failover()
			if got := ask(ctx, conn, "select 1"); got != "1" {
				t.Errorf("%s, and %s during a switchover: then %s", begin, finish, got)
			}
			_ = conn.Close(ctx)
		}
	})
}

func (f faultLab) checkState(c sessionState) {
	f.t.Helper()
	want := ""
	for i, result := range []string{c.planned, c.crash, c.laterCrash} {
		want = cmp.Or(result, want)
		if got := f.changeAfterState(c.did, c.ask, i == 0, i == 2); got != want {
			f.t.Errorf("%.90s, and then %s: %q, want %q", c.did, []string{"a switchover", "a crash", "a later crash"}[i], got, want)
		}
	}
}

func (f faultLab) changeAfterState(did, query string, planned, inspected bool) string {
	f.t.Helper()
	ctx := f.t.Context()
	f.g.inspectionDelay.Store(int64(time.Hour))
	if inspected {
		f.g.inspectionDelay.Store(0)
	}
	conn := f.execAll(f.login(ctx), did)
	if inspected {
		f.waitInspected()
	}
	if planned {
		f.announce()
	}
	f.failover()
	defer pgtest.Wait(f.t, "the session has ended", testTimeout, func() bool { return len(f.g.allSessions()) == 0 })
	defer conn.Close(ctx)
	return ask(ctx, conn, query)
}

// waitInspected waits until the gateway has judged its only session, and inspected it if that helps.
func (f faultLab) waitInspected() {
	f.t.Helper()
	f.waitSession(func(cs *clientSession) bool {
		cs.routines.refresh(cs.routines.activeAt) // instead of waiting for catalogInterval
		return !cs.routines.armed && !cs.state.WantsInspection() && !cs.state.Busy()
	})
}

// oldTimeZone: a statement is prepared again under the settings that it was prepared under, and a long name is no obstacle.
func (f faultLab) oldTimeZone() {
	f.t.Helper()
	ctx, name := f.t.Context(), strings.Repeat("n", 70)
	conn := f.execAll(f.login(ctx), "set timezone = 'Asia/Tokyo'")
	defer conn.Close(ctx)
	if _, err := conn.Prepare(ctx, name, "select extract(epoch from '1970-01-01 09:00'::timestamptz)::int", nil); err != nil {
		f.t.Fatal(err)
	}
	f.execAll(conn, "set timezone = 'UTC'")
	f.failover()
	if r := conn.ExecPrepared(ctx, name, nil, nil, nil).Read(); r.Err != nil || string(r.Rows[0][0]) != "0" || ask(ctx, conn, "show timezone") != "UTC" {
		f.t.Errorf("a statement of another time zone returns %q: %v", r.Rows, r.Err)
	}
}

// TestContractListener: a listener moves in a switchover unless it could miss a notification (PROTOCOL 16.20).
func TestContractListener(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		pgtest.Query(t, f.pg.Conn(), "alter system set autovacuum = off")
		pgtest.Query(t, f.pg.Conn(), "select pg_reload_conf()")
		for _, missed := range []bool{false, true} {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			listener, writer := f.execAll(f.login(ctx), `listen "Jobs"|listen other`), f.login(ctx)
			f.announce()
			queued := writer.Exec(ctx, `notify "Jobs"`) // it must wait for the listener
			f.changeAfter(func() {
				f.pg.One(pgtest.TerminateSQL(f.pg.Lab.Version, int(listener.PID())))
				pgtest.Wait(t, "the listener is first in the queue", testTimeout, func() bool {
					return f.g.withTable(func(*routingTable) bool { return len(f.g.m.queues[ToPrimary].byAddress[fromMovers]) == 1 })
				})
				if missed {
					pgtest.Query(t, f.pg.Conn(), `notify "Jobs"`)
				}
			})
			if _, err := queued.ReadAll(); err != nil {
				t.Fatal(err)
			}
			if got, want := codeOf(listener.WaitForNotification(ctx)), map[bool]string{true: ends}[missed]; got != want {
				t.Errorf("a notification is missed: %t. The listener gets %q, want %q", missed, got, want)
			}
			_, _ = listener.Close(ctx), writer.Close(ctx)
			cancel()
		}
	})
}

// TestContractReads: an interrupted autocommit query runs again only if Postgres shows that it cannot have written, and it
// cannot have crashed its server (PROTOCOL 16.21).
func TestContractReads(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		admin := f.pg.Conn()
		pgtest.Query(t, admin, `create table gate as select 7 i; create table log (); create sequence s;
			create function writes() returns int language sql as 'insert into log select; select 7';
			create function lies() returns int stable language sql as 'select writes()';
			create view hidden as select writes() from gate`)
		for _, c := range []struct {
			sql           string
			simple, crash bool
			want          string
		}{
			{"select i from gate", true, false, "7"},
			{"with a as (select i + $1::int as i from gate) select max(i) from a where now() is not null -- comment", false, false, "8"},
			{"select i from gate", false, true, "57P02"},
			{"select i / (i - 7) from gate", true, false, "22012"},
			{"select writes() from gate", true, false, "08007"},
			{"select nextval('s') from gate where i < 0", false, false, "08007"},
			{"select * from hidden", false, false, "08007"},
			{"select lies() from gate", true, false, "08007"},
			{"select lies() from gate", true, true, "08007"},
			{"select i from gate for update", true, false, "08007"},
			{"with a as (insert into log select from gate returning 1) select * from a", true, false, "08007"},
			{"select i into copied from gate", true, false, "08007"},
			{"select i from gate; select writes()", true, false, "08007"},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 3*testTimeout)
			conn, locks, answer := f.login(ctx), f.pg.Conn(), make(chan string)
			pgtest.Query(t, locks, "begin; lock gate")
			go func() { answer <- askAs(ctx, conn, c.sql, c.simple) }()
			pid := f.backend("wait_event_type = 'Lock'")
			if c.crash {
				f.crash(pid)
			} else {
				f.switchover(pid)
			}
			_ = locks.Close(ctx)
			if got := <-answer; got != c.want || conn.TxStatus() != 'I' {
				t.Errorf("%s: %q in state %c, want %q", c.sql, got, conn.TxStatus(), c.want)
			}
			if got := ask(ctx, conn, "select concat(count(*), current_setting('transaction_read_only'), (select count(*) from pg_prepared_statements)) from log"); got != "0off0" {
				t.Errorf("after %s: %s", c.sql, got)
			}
			_ = conn.Close(ctx)
			cancel()
		}
	})
}

// askAs is ask in either protocol.
func askAs(ctx context.Context, conn *pgconn.PgConn, sql string, simple bool) string {
	if simple {
		all, err := conn.Exec(ctx, sql).ReadAll()
		if err != nil {
			return codeOf(err)
		}
		return string(all[0].Rows[0][0])
	}
	return ask(ctx, conn, sql)
}

// TestContractRelayedCancel: a CancelRequest works through a gateway that does not have the session (PROTOCOL 16.22).
func TestContractRelayedCancel(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		f := newFailing(t, pgLab)
		other := &lab{t: t}
		other.run(f.g.opt)
		other.waitPrimary(f.g.Primary())
		conn := f.login(t.Context())
		defer conn.Close(t.Context())
		answer := conn.Exec(t.Context(), "select pg_sleep(60)")
		f.backend("wait_event = 'PgSleep'")
		request, err := (&pgproto3.CancelRequest{ProcessID: conn.PID(), SecretKey: conn.SecretKey()}).Encode(nil)
		if err != nil {
			t.Fatal(err)
		}
		other.send(other.client(), string(request))
		if _, err := answer.ReadAll(); codeOf(err) != codeQueryCanceled {
			t.Errorf("the statement ends with %v", err)
		}
	})
}
