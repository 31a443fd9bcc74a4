// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/committrace"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/xactstatus"
)

// labFinder searches the WAL of a lab's Postgres.
type labFinder struct {
	pg *pgtest.Server

	// With a tap, the server runs on, and the reset of its backend stands for the end of the run.
	tap  *tap
	mu   sync.Mutex
	conn *pgconn.PgConn
}

func (f *labFinder) install(markers bool) labOption {
	return func(l *lab, opt *Options) {
		l.a.server.Commits, l.b.server.Commits, opt.Outcomes, opt.DecodableMarkers = f, f, true, markers
	}
}

func (*labFinder) FindsCommits() bool { return true }

func (f *labFinder) FindCommits(ctx context.Context, traces []committrace.Trace) ([]committrace.Finding, error) {
	if f.tap == nil {
		c, err := f.pg.Dial(pgtest.User)
		if err != nil {
			return nil, err
		}
		defer c.Close(ctx)
		return xactstatus.FindCommits(ctx, pgtest.Ask(c), f.pg.Data, traces)
	}
	f.tap.idle()
	f.mu.Lock()
	defer f.mu.Unlock()
	found, err := xactstatus.FindCommits(ctx, pgtest.Ask(f.conn), f.pg.Data, traces)
	for i := range found {
		if found[i].Run == committrace.Running {
			found[i].Run = committrace.Ended
		}
	}
	return found, err
}

// newTracing is newFailing with a gateway that looks up commits.
func newTracing(t *testing.T, lab *pgtest.Lab) faultLab {
	t.Helper()
	finder := &labFinder{}
	f := newFailing(t, lab, finder.install(true))
	finder.pg = f.pg
	return f
}

// asBatch encodes statements, which & separates, in the simple or the extended protocol.
func asBatch(sql string, simple bool) (batch []request) {
	if simple {
		return []request{{FrontendMessage: &pgproto3.Query{String: sql}}}
	}
	s := &sequence{}
	for one := range strings.SplitSeq(sql, "&") {
		s.add(&pgproto3.Parse{Query: one}, &pgproto3.Bind{}, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{})
	}
	s.add(&pgproto3.Sync{})
	return s.batch
}

// How far an interrupted batch gets.
const (
	neverArrives = iota
	allAnswersLost
	lastAnswerLost
)

// TestContractOutcomes interrupts the last batch of a transaction at each point, with markers and without (PROTOCOL 17.9).
func TestContractOutcomes(t *testing.T) {
	const (
		insert, unknown = "insert into t values ('x')", "08007 08007 08007"
		remote          = "create extension postgres_fdw; create server s foreign data wrapper postgres_fdw; create foreign table ft () server s"
		notifier        = "create function f() returns trigger language plpgsql as 'begin notify c; return null; end'; create trigger f after insert on t for each "
	)
	cases := []struct {
		schema, script string
		simple         bool
		marker, xid    string // the answers at each point
	}{
		{"", "begin|" + insert + "|commit", false, "40001 ok ok", "40001 ok ok"},
		{"", insert + " on conflict do nothing returning 1/0|begin|savepoint s|" + insert + "|end", true, "40001 ok ok", "40001 ok ok"},
		{"", "begin|set local timezone = 'Asia/Tokyo'|" + insert + "|commit", false, "40001 ok ok", "40001 ok ok"},
		{"", "begin&" + insert + "&commit", false, "57P02 08Q01 ok", "08007 08007 ok"},
		{"", insert + " returning v", false, "57P02 08Q01 ok", "08007 08007 ok"},
		{"", insert + " returning v, '$1;'", true, "57P02 08Q01 ok", "08007 08007 ok"},
		{"", "with w as (" + insert + ") select 'a'", false, "57P02 08Q01 ok", "08007 08007 ok"},
		{"", insert + " returning pg_notify('c', '')", false, "08007 08Q01 ok", "08007 08007 ok"},
		{notifier + "row execute function f()", insert, false, "57P02 ok ok", "08007 08007 ok"},
		{notifier + "statement execute function f()", insert, false, "08007 ok ok", "08007 08007 ok"},
		{"", insert, true, "57P02 ok ok", "08007 08007 ok"},
		{"", insert + "&select 'a'", false, "57P02 08Q01 ok", "08007 08007 ok"},
		{strings.NewReplacer("after", "before", "notify c; return null", "return new").Replace(notifier) + "row execute function f()",
			insert, false, "57P02 08Q01 ok", "08007 08007 ok"},
		{"create table u (); create rule r as on insert to u do instead nothing", insert, false, "57P02 08Q01 ok", "08007 08007 ok"},
		{"create view u as select 1; create rule r as on insert to u do instead nothing", insert, false, "57P02 ok ok", "08007 08007 ok"},
		{remote, "begin|" + insert + "|commit", false, "08007 ok ok", "08007 ok ok"},
		{"create rule r as on insert to t do also select 'a'", insert, true, "57P02 08Q01 ok", "08007 08007 ok"},
		{"", "do $$ begin " + insert + "; end $$", false, unknown, unknown},
		{"", insert + "; select", true, unknown, unknown},
		{"", "begin|" + insert + "|commit and chain", false, unknown, unknown},
		{"", "begin|" + insert + "|prepare transaction 'p'", false, unknown, unknown},
		{"", "begin|" + insert + "|commit&" + insert, false, unknown, unknown},
		{"revoke execute on function pg_current_xact_id_if_assigned from public", insert, false, unknown, unknown},
	}
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		pg := startPostgres(t, lab, "wal_level=logical\n")
		admin := pg.Conn()
		pgtest.Query(t, admin, "select pg_create_logical_replication_slot('s', 'test_decoding')")
		for _, markers := range []bool{false, true} {
			t.Run(fmt.Sprint("markers_", markers), func(t *testing.T) {
				b := newBench(t, pg, markers)
				for _, c := range cases {
					pgtest.Query(t, admin, "drop schema public cascade; create schema public; create table t (v text);"+
						"grant execute on function pg_current_xact_id_if_assigned to public;"+c.schema)
					for point, want := range strings.Fields(map[bool]string{true: c.marker, false: c.xid}[markers]) {
						got := b.interrupt(c.script, c.simple, point)
						rows := len(pgtest.Query(t, admin, "delete from t returning v"))
						if got != want || want != "08007" && rows != min(point, 1) {
							t.Errorf("%s / %s, point %d: %s and %d rows, want %s", c.schema, c.script, point, got, rows, want)
						}
					}
				}
				seen := pg.One("select count(*) from pg_logical_slot_get_binary_changes('s', null, null) where position('pgquorum' in data) > 0")
				if (seen != "0") != markers {
					t.Errorf("logical decoding shows %s markers", seen)
				}
			})
		}
	})
}

// interrupt runs batches, which | separates, and ends the server connection during the last one. It returns its SQLSTATE, or ok.
func (b *bench) interrupt(script string, simple bool, point int) string {
	b.g.catalogs.mu.Lock()
	b.g.catalogs.databases = nil // they are those of another schema
	b.g.catalogs.mu.Unlock()
	c := newStrict(b.connect(b.address, "gateway", ""))
	defer b.tap.idle()
	defer c.Conn.Close()
	all := strings.Split("select 'a'|"+script, "|")
	for _, sql := range all[:len(all)-1] {
		b.settle(nil)
		if err := c.exchange(asBatch(sql, simple)); err != nil {
			b.t.Fatal(err)
		}
	}
	last := asBatch(all[len(all)-1], simple)
	b.settle(encodeAll(last))
	b.tap.hold(0, map[int]int{lastAnswerLost: 100}[point], point == neverArrives)
	c.read = sync.OnceFunc(func() {
		pgtest.Wait(b.t, "the gateway has sent the batch", testTimeout, func() bool { return b.tap.received() > 0 })
		b.tap.awaitProbed()
		b.tap.end(b.tap.current(), nil)
	})
	err := c.exchange(last)
	if i := slices.IndexFunc(c.responses, func(r string) bool { return strings.Contains(r, " ") }); i >= 0 {
		return strings.Fields(c.responses[i])[1]
	}
	if err == nil { // the session goes on
		err = c.exchange(asBatch("select 'a'", true))
	}
	if err != nil {
		return fmt.Sprint(err, c.responses)
	}
	return "ok"
}

// TestContractOutcomeAfterCrash: a server that restarts on its timeline answers too, but not one that has never stopped.
func TestContractOutcomeAfterCrash(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newTracing(t, lab), t.Context()
		pgtest.Query(t, f.pg.Conn(), `create table t (id int); create table slow ();
			create function nap() returns trigger language plpgsql as 'begin perform pg_sleep(600); return null; end';
			create constraint trigger nap after insert on slow initially deferred for each row execute function nap()`)
		f.pg.Append("postgresql.conf", "synchronous_standby_names = 'absent'\n")
		f.pg.Stop()
		f.pg.Start()
		for _, c := range []struct {
			sql, waits string
			fault      func(pid int)
			want       string
		}{
			{"insert into t values (7) returning id", "SyncRep", f.crash, "[[7]] INSERT 0 1 "},
			{"insert into slow select", "PgSleep", f.crash, "[]  40001"},
			{"insert into slow select", "PgSleep", func(int) { f.failover() }, "[]  08007"},
		} {
			conn, answer := f.login(ctx), make(chan *pgconn.Result)
			go func() { answer <- conn.ExecParams(ctx, c.sql, nil, nil, nil, nil).Read() }()
			c.fault(f.backend("wait_event = '" + c.waits + "'"))
			if r := <-answer; fmt.Sprintf("%s %s %s", r.Rows, r.CommandTag, codeOf(r.Err)) != c.want {
				t.Errorf("%s: %+v, want %s", c.sql, r, c.want)
			}
			_ = f.execAll(conn, "select").Close(ctx)
		}
		if got := f.g.stats().Commits; got != (view.InterruptedCommits{Committed: 1, NotCommitted: 1, Unknown: 1}) {
			t.Errorf("counted: %+v", got)
		}
	})
}

// TestContractOutcomesOfDrivers: a commit that waits for a standby when its server crashes gets its whole answer, however a
// driver has sent it.
func TestContractOutcomesOfDrivers(t *testing.T) {
	const (
		insert      = "insert into t values ('x') returning v"
		npgsqlReset = "SET SESSION AUTHORIZATION DEFAULT;RESET ALL;CLOSE ALL;UNLISTEN *;SELECT pg_advisory_unlock_all();DISCARD SEQUENCES;DISCARD TEMP"
	)
	extended := asBatch(insert, false)
	batches := [][]request{
		asBatch(insert, true),
		slices.Concat(asBatch("DISCARD ALL", true), extended),
		slices.Concat(asBatch(npgsqlReset, true), extended),
		slices.Concat(extended[:len(extended)-1], []request{{FrontendMessage: &pgproto3.Flush{}}}, extended),
	}
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newTracing(t, lab)
		pgtest.Query(t, f.pg.Conn(), "create table t (v text)")
		f.pg.Append("postgresql.conf", "synchronous_standby_names = 'absent'\n")
		f.pg.Stop()
		f.pg.Start()
		var clients sync.WaitGroup
		defer clients.Wait()
		pid := 0
		for _, batch := range batches {
			c := newStrict((&bench{failoverLab: f.failoverLab, user: "app"}).connect(f.address, "", ""))
			clients.Go(func() {
				defer c.Conn.Close()
				if err := c.exchange(batch); err != nil || c.code != "" {
					t.Errorf("%q gets %q (%v)", encodeAll(batch), c.responses, err)
				}
			})
			pid = f.backend(fmt.Sprint("wait_event = 'SyncRep' and pid = ", c.PID))
		}
		f.crash(pid)
	})
}

// TestContractProbesDoNoHarm: transactions work whatever becomes of the probe's statement, and reads have none.
func TestContractProbesDoNoHarm(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newTracing(t, lab), t.Context()
		admin := f.pg.Conn()
		pgtest.Query(t, admin, `create table t (id int); create function forget() returns int language plpgsql as 'begin execute ''deallocate all''; return 1; end'`)
		conn := f.execAll(f.login(ctx), "select|begin|set transaction isolation level serializable|select from t|commit")
		f.waitSession(func(cs *clientSession) bool { return cs.routines.shared.since(cs.routines.oldest) != nil })
		for _, step := range []struct{ script, prepared string }{
			{"begin|select from t|commit|select from t", "0"},
			{"insert into t select", "1"},
			{"deallocate all|insert into t select|discard all|begin|insert into t select|deallocate all|commit", "1"},
			{"insert into t select forget()|insert into t select", "0"},
		} {
			if got := pgtest.Query(t, f.execAll(conn, step.script), "select count(*) from pg_prepared_statements where name = 'pgquorum_commit'"); got[0] != step.prepared {
				t.Errorf("after %s: %s prepared probes", step.script, got)
			}
		}
		for _, kind := range []string{"temporary", "unlogged"} { // their commits wait for nothing, as long as they write no WAL
			f.execAll(conn, "discard all|create "+kind+" table quick ()")
			pgtest.Wait(t, "a write to the "+kind+" table without a marker", 2*testTimeout, func() bool {
				f.execAll(conn, "simple: insert into quick select")
				return strings.Contains(pgtest.Query(t, admin, fmt.Sprint("select query from pg_stat_activity where pid = ", conn.PID()))[0], "if_assigned();")
			})
		}
	})
}
