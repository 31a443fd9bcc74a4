// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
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
