// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

const (
	auditedInsert = "insert into t values (1)"
	ownActivity   = "(select query from pg_stat_activity where pid = pg_backend_pid())"
	afterInsert   = "create trigger a after insert on t for each row execute function audit();"
	atCommit      = "create constraint trigger a after insert on t initially deferred for each row execute function audit();"
)

// auditFunction stores an expression.
func auditFunction(text string) string {
	return "create function audit() returns trigger language plpgsql as $$begin insert into audit values (" + text + "); return null; end$$;"
}

// auditLab is a gateway that writes markers, for a database with the tables t and audit.
type auditLab struct {
	faultLab
	admin *pgconn.PgConn
}

func newAuditLab(t *testing.T, lab *pgtest.Lab) auditLab {
	f := newTracing(t, lab)
	return auditLab{f, f.pg.Conn()}
}

// reset makes a schema of which the gateway knows nothing.
func (l auditLab) reset(schema string) {
	pgtest.Query(l.t, l.admin, "drop schema public cascade; create schema public; create table t (i int); create table audit (query text);"+
		"grant usage on schema public to public; grant all on t, audit to public;"+schema)
	l.g.catalogs.mu.Lock()
	defer l.g.catalogs.mu.Unlock()
	clear(l.g.catalogs.databases)
}

// stored returns what a script has added to the audit table.
func (l auditLab) stored(conn *pgconn.PgConn, script string) string {
	l.t.Helper()
	l.execAll(conn, script)
	return strings.Join(pgtest.Query(l.t, l.admin, "delete from audit returning coalesce(query, 'null')"), "|")
}

// marks reports whether a session's insert gets a marker.
func (l auditLab) marks(conn *pgconn.PgConn) bool {
	l.t.Helper()
	l.execAll(conn, "simple: "+auditedInsert)
	return strings.Contains(pgtest.Query(l.t, l.admin, fmt.Sprint("select query from pg_stat_activity where pid = ", conn.PID()))[0], "emit_message")
}

// TestContractAuditedText: code stores the same text of a statement as without a gateway, from a session's first write on
// (PROTOCOL 17.7).
func TestContractAuditedText(t *testing.T) {
	const (
		mine    = "create view everyone as table pg_stat_activity; create view mine as select query from everyone where pid = pg_backend_pid();"
		keep    = "create function keep(q text) returns bool language sql as 'insert into audit values (q); select true';"
		secured = keep + "alter table t enable row level security;"
	)
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		l, ctx := newAuditLab(t, lab), t.Context()
		for _, c := range []struct{ schema, before, write string }{
			{schema: auditFunction("current_query()") + afterInsert},
			{schema: auditFunction("current_query()") + atCommit},
			{schema: auditFunction(ownActivity) + afterInsert},
			{schema: auditFunction(ownActivity) + atCommit},
			{schema: auditFunction("(select query from pg_stat_get_activity(pg_backend_pid()))") + afterInsert},
			{schema: "create function audit() returns trigger language plpgsql as $$begin execute 'insert into audit select ' || tg_argv[0]; return null; end$$;" +
				strings.Replace(afterInsert, "()", "('current_query()')", 1)},
			{schema: mine + auditFunction("(table mine)") + atCommit},
			{schema: mine + `create view "my own" as table mine;` + auditFunction(`(table "my own")`) + afterInsert},
			{schema: mine, write: "insert into audit table mine"},
			{write: "insert into audit select " + ownActivity},
			{schema: "alter table audit alter query set default current_query()", write: "insert into audit default values"},
			{schema: "create domain d text default current_query(); alter table audit alter query type d", write: "insert into audit default values"},
			{schema: "create view v as select current_query()", write: "insert into audit table v"},
			{schema: "create function f() returns text return current_query()", write: "insert into audit select f()"},
			{schema: keep + "alter table t add check (keep(current_query()))"},
			{schema: keep + "create function f() returns bool immutable language sql as 'select keep(current_query())';" +
				"create function g(i int) returns bool immutable language plpgsql as 'begin return f(); end'; alter table t add g bool generated always as (g(i)) stored"},
			{schema: "create rule r as on insert to t do also insert into audit values (current_query())"},
			{schema: "create rule r as on insert to t do also insert into audit values (" + ownActivity + ")"},
			{schema: "create rule r as on insert to t where current_query() like '%pgquorum%' do also insert into audit values ('a probe');" +
				"create rule s as on insert to t do also insert into audit values ('a row')"},
			{schema: secured + "create policy p on t with check (keep(current_query()))", before: "set role pg_monitor"},
			{schema: secured + "create policy p on t with check (keep(" + ownActivity + "))", before: "set role pg_monitor"},
			{schema: "create function e() returns event_trigger language plpgsql as 'begin insert into audit values (current_query()); end';" +
				plpgsql("f", "comment on table t is null") + "create event trigger e on ddl_command_end when tag in ('comment') execute function e()",
				write: "insert into t select f()"},
			{before: "create temp table u (q text default current_query())", write: "insert into u default values|insert into audit table u"},
		} {
			for _, script := range []string{"simple: %s", "%s", "begin|simple: %s|commit", "begin|%s|commit"} {
				var writes []string
				for write := range strings.SplitSeq(cmp.Or(c.write, auditedInsert), "|") {
					writes = append(writes, fmt.Sprintf(script, write))
				}
				l.reset(c.schema)
				script = cmp.Or(c.before, "select") + "|" + strings.Join(writes, "|")
				direct, kept := l.pg.Conn(), l.login(ctx)
				if want, got := l.stored(direct, script), l.stored(kept, script); got != want || want == "" {
					t.Errorf("%s\n%s stores %q, want %q", c.schema, script, got, want)
				}
				_, _ = direct.Close(ctx), kept.Close(ctx)
			}
		}
	})
}

// TestContractFirstMarker: a session's first write has a marker where that is harmless, and only there.
func TestContractFirstMarker(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		l := newAuditLab(t, lab)
		for _, c := range []struct {
			schema string
			want   bool
		}{
			{"", true},
			{auditFunction("current_user") + atCommit, true},
			{auditFunction("current_query()"), true},
			{"create view running as select query from pg_stat_activity", true},
			{"alter table t set unlogged", false},
			{"alter role app nosuperuser connection limit 1", false}, // so there is no catalog
		} {
			l.reset(c.schema)
			pgtest.Wait(t, "the last session has ended", testTimeout, func() bool {
				return pgtest.Query(t, l.admin, "select count(*) from pg_stat_activity where usename = 'app'")[0] == "0"
			})
			conn := l.login(t.Context())
			if l.marks(conn) != c.want {
				t.Errorf("%+v: the opposite is true", c)
			}
			_ = conn.Close(t.Context())
		}
	})
}

// TestContractNewAuditTrigger: a trigger that is newer than the catalog gets no probe to store.
func TestContractNewAuditTrigger(t *testing.T) {
	const write = "simple: " + auditedInsert
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		l, ctx := newAuditLab(t, lab), t.Context()
		start := func(schema string) *pgconn.PgConn {
			l.reset(auditFunction("current_query()") + schema)
			conn := l.login(ctx)
			if !l.marks(conn) {
				t.Fatal("there is no marker to begin with")
			}
			return conn
		}
		expect := func(when, got string) {
			if got != auditedInsert {
				t.Errorf("%s: the trigger stores %q", when, got)
			}
		}

		conn := start("")
		expect("in its own transaction", l.stored(conn, "begin|"+afterInsert+"|"+write+"|commit"))
		_ = conn.Close(ctx)

		conn = start(plpgsql("watch", strings.TrimSuffix(afterInsert, ";")))
		_ = l.execAll(l.login(ctx), "select watch()").Close(ctx)
		expect("after another session's function", l.stored(conn, write))
		_ = conn.Close(ctx)

		conn = start("")
		migration := l.execAll(l.login(ctx), "begin|"+afterInsert)
		blocked := conn.Exec(ctx, auditedInsert)
		l.backend("wait_event_type = 'Lock'")
		_ = l.execAll(migration, "commit").Close(ctx)
		if err := blocked.Close(); err != nil {
			t.Fatal(err)
		}
		expect("behind a migration's lock", l.stored(conn, "select"))
		_ = conn.Close(ctx)

		conn = start("")
		pgtest.Wait(t, "only one session is left", testTimeout, func() bool { return len(l.g.allSessions()) == 1 })
		l.waitInspected()
		pgtest.Query(t, l.admin, afterInsert)
		created, shared := time.Now(), l.g.allSessions()[0].routines.shared
		pgtest.Wait(t, "the catalog of a quiet session is checked", 2*testTimeout, func() bool { return shared.since(created) != nil })
		expect("after a change that has bypassed the gateway", l.stored(conn, write))
		_ = conn.Close(ctx)
	})
}
