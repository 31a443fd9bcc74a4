// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

const becomeFunction = `create function become(text) returns text language sql as $$select set_config('role', $1, false)$$;`

func plpgsql(name, code string) string {
	return "create function " + name + "() returns int language plpgsql as $$begin " + code + "; return 1; end$$;"
}

// TestContractRoutines: what a routine has left in a session is carried over, or the session ends (PROTOCOL 16.25).
func TestContractRoutines(t *testing.T) {
	const call, who, monitor = "select f()", "select current_user", "pg_monitor"
	const set = "set_config('app.a', '6', false)"
	inserts := sessionState{"insert into t default values", "show app.a", "6", ends, "6"}
	long := strings.Repeat("é ", 20000)
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		admin := f.pg.Conn()
		for _, c := range []struct {
			schema string
			sessionState
		}{
			{becomeFunction + plpgsql("f", "set local role pg_monitor"), sessionState{call, who, "app", "", ""}},
			{becomeFunction, sessionState{"select become('pg_monitor')", who, monitor, ends, monitor}},
			{becomeFunction + plpgsql("f", "/* "+long+" */ perform become('pg_monitor')"), sessionState{"set names 'win1251'|" + call, who, monitor, ends, monitor}},
			{plpgsql("f", "set work_mem = 77777"), sessionState{call, "show work_mem", "77777kB", ends, "77777kB"}},
			{plpgsql("f", "set app.a = 2"), sessionState{"set app.a = 1|" + call, "show app.a", "2", ends, "2"}},
			{plpgsql("f", "set app.a = 2"), sessionState{"select length('" + long + "'), f()", "show app.a", "2", ends, "2"}},
			{"create procedure p() language sql as 'set app.tenant = 7'", sessionState{"call p()", "show app.tenant", "7", ends, "7"}},
			{plpgsql("f", "set log_min_duration_statement = 7777; set role pg_monitor"),
				sessionState{call, who + " || current_setting('log_min_duration_statement')", "pg_monitor7777ms", ends, "pg_monitor7777ms"}},
			{plpgsql(`"a b"`, "set session authorization pg_monitor"), sessionState{`select "a b"()`, "select session_user", monitor, ends, monitor}},
			{plpgsql("f", "execute 'prepare a as select 8'"), sessionState{call, "execute a", "8", ends, "8"}},
			{plpgsql("f", "set role pg_monitor") + "create table t (i int default f())", sessionState{"insert into t default values", who, monitor, ends, monitor}},
			{"create table t (); create function f() returns trigger language plpgsql as 'begin set app.a = 3; return new; end';" +
				"create trigger f after insert on t execute function f()", sessionState{"insert into t select", "show app.a", "3", ends, "3"}},
			{"create table t (a text default " + set + ")", inserts},
			{"create table t (check (" + set + " <> ''))", inserts},
			{"create domain d text default " + set + "; create table t (a d)", inserts},
			{"create domain d text check (" + set + " <> value); create table t (a d)", inserts},
			{"create table t (); create trigger w after insert on t when (" + set + " = '') execute function suppress_redundant_updates_trigger()", inserts},
			{"create table t (); alter table t enable row level security; grant usage on schema public to public; grant all on t to public;" +
				"create policy p on t with check (" + set + " <> '')", sessionState{"set role pg_monitor|" + inserts.did, "show app.a", "6", ends, "6"}},
			{"create function f(a text default " + set + ") returns text language sql as 'select a -- note'", sessionState{call, "show app.a", "6", ends, "6"}},
			{"", sessionState{"select query_to_xml($$select " + set + "$$, true, true, '')", who, ends, "", ""}},
			{"create view v as select set_config('app.a', '4', false)", sessionState{"table v", "show app.a", "4", ends, "4"}},
			{"create function f() returns text return set_config('app.a', '5', false)", sessionState{call, "show app.a", "5", ends, "5"}},
			{plpgsql("f", "perform pg_advisory_lock_shared(4)"), sessionState{call, who, ends, "", ""}},
			{plpgsql("f", "create temp table t ()"), sessionState{call, who, ends, "", ""}},
			{plpgsql("f", "set synchronous_commit = off"), sessionState{call, who, ends, "", ""}},
			{plpgsql("f", "perform set_config('app.' || 'a', '1', false)"), sessionState{call, who, ends, "", ""}},
			{`create extension pgcrypto; create extension citext; create extension hstore; create extension dblink; create extension unaccent`,
				sessionState{"select gen_salt('bf'), 'a'::citext", who, "app", "", ""}},
		} {
			if lab.Version < 14 && strings.Contains(c.schema, "text return") {
				continue
			}
			pgtest.Query(t, admin, "drop schema public cascade; create schema public; "+c.schema)
			f.g.catalogs.mu.Lock()
			clear(f.g.catalogs.databases) // dropped routines count for a while
			f.g.catalogs.mu.Unlock()
			if f.checkState(c.sessionState); t.Failed() {
				t.Fatalf("with %.200s", c.schema)
			}
		}
	})
}

// TestContractUnknownState: an inspection counts only if it has succeeded, and no statement has followed it.
func TestContractUnknownState(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newFailing(t, lab), t.Context()
		admin := f.pg.Conn()
		pgtest.Query(t, admin, becomeFunction+"create role alice; create role bob")
		f.g.inspectionDelay.Store(int64(time.Hour))
		for _, c := range []struct {
			name, did, meanwhile string
			planned              bool
		}{
			{"another tenant", "select become('bob')", "select", false},
			{"an open transaction", "select become('bob')|begin", "select", true},
			{"a failed inspection", "select become('bob')", "revoke execute on function pg_cursor from public", true},
			{"a dropped function", "select become('bob')", "drop function become", false},
		} {
			pgtest.Query(t, admin, "grant execute on function pg_cursor to public")
			conn := f.execAll(f.login(ctx), "select become('alice')")
			f.announce()
			f.primary().publish(view.Service{Epoch: f.epoch, Writes: true}) // it is called off
			f.execAll(conn, c.did)
			if pgtest.Query(t, admin, c.meanwhile); c.planned {
				f.announce()
			}
			f.failover()
			if got := ask(ctx, conn, "select current_user"); got != ends {
				t.Errorf("%s: the session goes on with %q", c.name, got)
			}
			_ = conn.Close(ctx)
		}
	})
}

// TestContractAutonomous: a write that commits by itself is not doubled, even if its function is new (PROTOCOL 16.27).
func TestContractAutonomous(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newTracing(t, lab), t.Context()
		admin := f.pg.Conn()
		pgtest.Query(t, admin, "create extension dblink; create table booked (); create table gate as select 1")
		book := fmt.Sprintf("perform dblink_exec('host=127.0.0.1 port=%d dbname=postgres user=app password=secret', 'insert into booked select')", f.pg.Port)
		for i, c := range []struct{ before, code, volatility, want string }{
			{"begin", "insert into booked select", "volatile", "1"},
			{"begin", book, "volatile", "08007"},
			{"begin|select", book, "volatile", "08007"},
			{"select", book, "stable", "08007"},
		} {
			name, conn, answer := fmt.Sprint("f", i), f.execAll(f.login(ctx), c.before), make(chan string)
			pgtest.Query(t, admin, plpgsql(name, c.code+"; perform from gate")+"alter function "+name+" "+c.volatility)
			pgtest.Query(t, admin, "begin; lock gate")
			go func() { answer <- ask(ctx, conn, "select "+name+"()") }()
			f.switchover(f.backend("wait_event_type = 'Lock'"))
			pgtest.Query(t, admin, "rollback")
			got := <-answer
			_ = f.execAll(conn, map[bool]string{true: "commit", false: "rollback"}[got == "1"]).Close(ctx)
			if rows := len(pgtest.Query(t, admin, "delete from booked returning 1")); got != c.want || rows != 1 {
				t.Errorf("%+v: %s, and %d rows", c, got, rows)
			}
		}
	})
}

// TestContractCatalogAside: a client works on while the catalog is read, and that happens only after a change (PROTOCOL 16.25).
func TestContractCatalogAside(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		var node *pgconn.PgConn
		f, ctx := newFailing(t, pgLab, func(l *lab, _ *Options) {
			l.a.server.Query = func(ctx context.Context, _, sql string) (string, error) {
				all, err := node.Exec(ctx, sql).ReadAll()
				if err != nil {
					return "", err
				}
				return string(all[len(all)-1].Rows[0][0]), nil
			}
			l.b.server.Query = l.a.server.Query
		}), t.Context()
		node = f.pg.Conn()
		f.g.inspectionDelay.Store(0)
		admin, conn := f.pg.Conn(), f.login(ctx)
		defer conn.Close(ctx)
		var last *pgsession.Catalog
		for _, c := range []struct {
			change string
			read   bool
		}{
			{"create table t (i int default 1)", true},
			{"insert into t select; analyze t; create temp table u (i int default 1)", false},
			{"alter table t alter i set default 2", true},
			{"alter role app set client_min_messages = error", true},
			{"select", false},
		} {
			pgtest.Query(t, admin, c.change)
			f.execAll(conn, "select 7")
			f.waitInspected()
			now := f.g.allSessions()[0].routines.shared.since(time.Time{})
			if (now != last) != c.read {
				t.Errorf("after %s, the catalog is read: %t", c.change, !c.read)
			}
			last = now
			if got := f.pg.One(fmt.Sprint("select query from pg_stat_activity where pid = ", conn.PID())); got != "select 7" {
				t.Errorf("the client's backend has run %.60s", got)
			}
		}
	})
}

// TestContractLimits: the statistics name a database in which a failover would end sessions or leave commits unanswered.
func TestContractLimits(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newTracing(t, lab), t.Context()
		f.g.inspectionDelay.Store(0)
		admin := f.pg.Conn()
		for _, c := range []struct {
			schema string
			cause  view.LimitCause
			object string
		}{
			{`create extension dblink; create extension postgres_fdw; create extension pg_stat_statements; create extension ltree;
				create type r as range (subtype = int); create view v as select 1; create rule n as on insert to v do instead nothing`, "", ""},
			{"create extension postgres_fdw; create server s foreign data wrapper postgres_fdw; create foreign table ft () server s", view.LimitUnknownCode, "postgres_fdw"},
			{plpgsql("f", "perform setseed(0)") + "create view v as select f()", view.LimitHiddenState, "f"},
			{plpgsql("f", "perform current_query()") + "create view v as select f()", view.LimitReadsQuery, ""},
			{"create unlogged table u ()", view.LimitUnlogged, ""},
			{"revoke execute on function pg_current_wal_flush_lsn from public", view.LimitNoProbe, ""},
			{"revoke select on pg_proc from public", view.LimitCatalogHidden, "app"},
			{"alter role app connection limit 1", view.LimitLoginRefused, "app"},
		} {
			pgtest.Query(t, admin, `drop schema public cascade; create schema public authorization app; create table t (); grant all on t to app;
				alter role app nosuperuser; grant execute on function pg_current_wal_flush_lsn to public; `+c.schema)
			f.g.catalogs.mu.Lock()
			clear(f.g.catalogs.databases)
			f.g.catalogs.mu.Unlock()
			conn := f.execAll(f.login(ctx), "insert into t select")
			want := []view.GatewayLimit{{Database: "postgres", Cause: c.cause, Object: c.object}}
			if c.cause == "" {
				want = nil
				f.waitInspected()
			}
			pgtest.Wait(t, fmt.Sprint("the limits ", want), testTimeout, func() bool { return slices.Equal(f.g.stats().Limits, want) })
			_ = conn.Close(ctx)
			pgtest.Wait(t, "the session and its limits have ended", testTimeout, func() bool {
				return f.g.stats().Limits == nil && f.pg.One("select count(*) from pg_stat_activity where usename = 'app'") == "0"
			})
		}
	})
}
