// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/xactstatus"
)

// stallLab is a faultLab with a synchronous standby, whose replication a test can stall.
type stallLab struct {
	faultLab
	admin  *pgconn.PgConn // direct, and its commits wait for nobody
	sender int

	mu          sync.Mutex // held during a query of the nodes
	replication xactstatus.Replication
	polls       atomic.Int64
	raises      atomic.Int64
	raiseFails  atomic.Bool
}

func newStalling(t *testing.T, postgres *pgtest.Lab) *stallLab {
	t.Helper()
	f, finder := &stallLab{}, &labFinder{}
	f.faultLab = newFailing(t, postgres, finder.install(true), func(l *lab, _ *Options) {
		for _, n := range []*fakeNode{l.a, l.b} {
			n.server.Replicated, n.server.Guard = f.positions, f
		}
	})
	finder.pg = f.pg
	f.admin, f.sender = f.pg.Conn(), f.addSynchronousStandby()
	pgtest.Query(t, f.admin, "set synchronous_commit = local")
	f.mu.Lock()
	defer f.mu.Unlock()
	f.replication = xactstatus.Replication{Ask: pgtest.Ask(f.pg.Conn())}
	t.Cleanup(f.resume) // or the server could not stop
	return f
}

func (f *stallLab) positions(ctx context.Context) (flushed, replicated cluster.LSN, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.polls.Add(1)
	return f.replication.Positions(ctx)
}

func (f *stallLab) Waiters(ctx context.Context) ([]uint32, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.replication.Waiters(ctx)
}

func (f *stallLab) RaiseSyncCommit(context.Context) error {
	if f.raises.Add(1); f.raiseFails.Load() {
		return errors.New("locked")
	}
	return nil
}

func (f *stallLab) stall() {
	f.t.Helper()
	f.signal(f.sender, syscall.SIGSTOP)
	pgtest.Wait(f.t, "replication is stalled", testTimeout, func() bool { return isStopped(f.sender) })
}

func (f *stallLab) resume() { f.signal(f.sender, syscall.SIGCONT) }

func (f *stallLab) one(sql string) string {
	f.t.Helper()
	return strings.Join(pgtest.Query(f.t, f.admin, sql), " ")
}

func (f *stallLab) commitWaits() bool {
	return f.one("select count(*) from pg_stat_activity where wait_event = 'SyncRep'") != "0"
}

func (f *stallLab) isExposed() bool {
	return f.g.exposure.latest.Load() != nil || f.primary().server.exposed.isSet()
}

// connect logs in through the gateway, with options of the startup packet.
func (f *stallLab) connect(options string) *pgconn.PgConn {
	f.t.Helper()
	conn, err := pgconn.Connect(f.t.Context(), "postgres://app:secret@"+f.address+"/postgres?sslmode=disable&"+options)
	if err != nil {
		f.t.Fatal(err)
	}
	return conn
}

// answer is the last value or the SQLSTATE that a statement has got.
type answer struct{ value, code string }

// begin sends a statement in the background, in one of the forms of run.
func begin(ctx context.Context, conn *pgconn.PgConn, statement string) chan answer {
	done := make(chan answer, 1)
	go func() { done <- run(ctx, conn, statement) }()
	return done
}

// run sends a statement in the extended protocol, with the parameters that follow a #. A prefix selects another form.
func run(ctx context.Context, conn *pgconn.PgConn, statement string) (a answer) {
	var results []*pgconn.Result
	var err error
	switch form, rest, _ := strings.Cut(statement, ": "); form {
	case "simple":
		results, err = conn.Exec(ctx, rest).ReadAll()
	case "parse":
		name, sql, _ := strings.Cut(rest, " ")
		_, err = conn.Prepare(ctx, name, sql, nil)
	case "bind":
		err = conn.ExecPrepared(ctx, rest, nil, nil, nil).Read().Err
	case "pipeline":
		var batch pgconn.Batch
		for sql := range strings.SplitSeq(rest, "&") {
			batch.ExecParams(sql, nil, nil, nil, nil)
		}
		results, err = conn.ExecBatch(ctx, &batch).ReadAll()
	default:
		parts := strings.Split(statement, "#")
		var values [][]byte
		for _, v := range parts[1:] {
			values = append(values, []byte(v))
		}
		r := conn.ExecParams(ctx, parts[0], values, nil, nil, nil).Read()
		results, err = []*pgconn.Result{r}, r.Err
	}
	for _, r := range results {
		if len(r.Rows) > 0 && len(r.Rows[0]) > 0 {
			a.value = string(r.Rows[0][0])
		}
	}
	a.code = codeOf(err)
	return a
}

// must runs statements, which | separates, and returns the last value.
func (f *stallLab) must(conn *pgconn.PgConn, script string) (value string) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*testTimeout)
	defer cancel()
	for statement := range strings.SplitSeq(script, "|") {
		a := run(ctx, conn, statement)
		if a.code != "" {
			f.t.Fatalf("%.200s: %s", statement, a.code)
		}
		value = a.value
	}
	return value
}

// The table of the tests below. A trigger records the synchronous_commit with which Postgres really commits each row.
const levelSchema = `create table t (round int primary key, level text);
	create function record() returns trigger language plpgsql as
		$$ begin update t set level = current_setting('synchronous_commit') where round = new.round; return null; end $$;
	create constraint trigger record after insert on t deferrable initially deferred for each row execute function record()`

// In these scripts, | separates statements, VALUE is a value of synchronous_commit, and ROW the insert of the round's row.
var (
	// levelDefaults are stored before the login, and behind the gateway's back.
	levelDefaults = []string{
		"select", "select", "alter role app set synchronous_commit = VALUE", "alter database postgres set synchronous_commit = VALUE",
		"alter role app in database postgres set synchronous_commit = VALUE", "alter role all set synchronous_commit = VALUE",
		"alter system set synchronous_commit = VALUE",
	}
	levelOptions = []string{
		"", "", "", "synchronous_commit=VALUE", "options=-c%20synchronous_commit%3DVALUE", "options=--synchronous-commit%3DVALUE",
	}
	// levelPreludes run before the transaction that is judged.
	levelPreludes = []string{
		"select 1", "select count(*) from t", "set application_name = 'x'", "update t set level = level where false", "begin|rollback",
		"set synchronous_commit = VALUE", `simple: SET SESSION "Synchronous_Commit" /* on */ TO 'VALUE'`, "set synchronous_commit to default",
		"select set_config('synchronous_commit', 'VALUE', false)", "select set_config($1, $2, false)#synchronous_commit#VALUE",
		"update pg_settings set setting = 'VALUE' where name = 'synchronous_commit'", "do $$ begin set synchronous_commit = VALUE; end $$",
		"begin|set synchronous_commit = VALUE|rollback", "begin|savepoint s|set synchronous_commit = VALUE|release s|commit",
		"reset synchronous_commit", "reset all", "simple: discard all", "select for_session()",
		"simple: select '" + strings.Repeat("long ", 20000) + "'; set synchronous_commit = VALUE",
	}
	// levelCommits end with the commit that is judged.
	levelCommits = []string{
		"ROW", "simple: ROW", "ROW returning round", "begin|ROW|commit", "simple: begin; ROW; commit", "pipeline: select 1&ROW",
		"do $$ begin ROW; end $$", "with w as (ROW) select 1", "begin|ROW|commit and chain", "explain analyze ROW",
		"begin|set local synchronous_commit = VALUE|ROW|commit", "begin|ROW|simple: set local synchronous_commit = VALUE|simple: end",
		"simple: set synchronous_commit = VALUE; ROW", "pipeline: set synchronous_commit = VALUE&ROW",
		"begin|ROW|select set_config($1, $2, true)#synchronous_commit#VALUE|commit",
		"parse: low set local synchronous_commit = VALUE|update t set level = level where false|begin|bind: low|ROW|commit",
		"prepare low as select set_config('synchronous_commit', 'VALUE', true)|update t set level = level where false|begin|ROW|execute low|commit",
		"select in_body()", "simple: select in_body()", "select through_another()", "select in_clause()", "call in_procedure()",
		"begin|select for_session()|ROW|commit", "insert into triggers default values",
	}
)

// levelRoutines are created again in each round that names one, a moment before their use.
const levelRoutines = `simple: create schema r; set search_path = r, public;
	create function for_session() returns void language plpgsql as 'begin set synchronous_commit = VALUE; end';
	create function in_body() returns void language plpgsql as 'begin set local synchronous_commit to VALUE; ROW; end';
	create function through_another() returns void language sql as 'select r.in_body()';
	create function in_clause() returns void language sql set synchronous_commit = VALUE as 'ROW';
	create procedure in_procedure() language plpgsql as $$ begin perform set_config('synchronous_commit', 'VALUE', true); ROW; commit; end $$;
	create table triggers ()`

const levelTrigger = `; create function fired() returns trigger language plpgsql as 'begin perform r.in_body(); return null; end';
	create trigger fired after insert on triggers execute function fired()`

// levelRound is one random case of TestContractDurableCommits.
type levelRound struct {
	Default, Options, Routines string
	Script                     []string
	Cancel                     string // of a commit that waits: by its "client", by "another" session, or none
}

func newLevelRound(rng *rand.Rand, n int) levelRound {
	pick := func(all ...string) string { return all[rng.IntN(len(all))] }
	fill := func(text string) string {
		value := pick("local", "local", "remote_write", "on", "off")
		return strings.NewReplacer("VALUE", value, "ROW", fmt.Sprintf("insert into public.t values (%d)", n)).Replace(text)
	}
	r := levelRound{Default: fill(pick(levelDefaults...)), Options: fill(pick(levelOptions...)), Cancel: pick("", "", "client", "another")}
	script := fill(levelCommits[n%len(levelCommits)])
	for range rng.IntN(4) {
		script = fill(pick(levelPreludes...)) + "|" + script
	}
	r.Script = strings.Split(script, "|")
	if strings.Contains(script, "triggers") {
		r.Routines = fill(levelRoutines + levelTrigger)
	} else if strings.Contains(script, "()") {
		r.Routines = fill(levelRoutines)
	}
	return r
}

// TestContractDurableCommits gets synchronous_commit from random places, and commits while replication is stalled.
// Unless Postgres has committed with off, no client of the gateway is told of that commit or sees its row, whoever
// cancels it (PROTOCOL 16.26).
func TestContractDurableCommits(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newStalling(t, lab)
		f.g.cancelledCommitWait.Store(int64(testTimeout))
		f.one(levelSchema + "; alter role app set search_path = public, r")
		reader, seen := f.connect("synchronous_commit=on"), map[string]int{}
		defer reader.Close(t.Context())
		for n := range pgtest.Rounds(2 * len(levelCommits)) {
			r := newLevelRound(lab.Rand, n)
			how, err := f.play(r, n, reader)
			if err != nil {
				t.Fatalf("round %d: %v\n%.200q", n, err, r)
			}
			seen[how]++
		}
		t.Log(seen)
		if seen["waits in Postgres"] == 0 || seen["is held back"] == 0 {
			t.Errorf("the rounds have not reached both guards: %v", seen)
		}
	})
}

// play runs a round, and returns what has become of its commit during the stall.
func (f *stallLab) play(r levelRound, n int, reader *pgconn.PgConn) (how string, err error) {
	t, ctx := f.t, f.t.Context()
	f.setDefault(r.Default)
	if r.Routines != "" {
		f.must(reader, r.Routines)
		defer f.must(reader, "drop schema r cascade")
	}
	conn, last := f.connect(r.Options), len(r.Script)-1
	defer conn.Close(ctx)
	for _, statement := range r.Script[:last] {
		f.must(conn, statement)
	}
	pgtest.Wait(t, "nothing is exposed", testTimeout, func() bool { return f.must(reader, "select 1") == "1" && !f.isExposed() })

	f.stall()
	defer f.resume()
	committed := begin(ctx, conn, r.Script[last])
	pgtest.Wait(t, "the commit is answered or waits", testTimeout, func() bool {
		switch {
		case len(committed) > 0:
			how = "is answered"
		case f.commitWaits():
			how = "waits in Postgres"
		case f.isExposed():
			how = "is held back"
		}
		return how != ""
	})
	if how == "waits in Postgres" {
		f.cancel(ctx, conn, r.Cancel)
	}
	polls, read := f.polls.Load(), begin(ctx, reader, fmt.Sprint("select round from t where round = ", n))
	pgtest.Wait(t, "the reader is answered or waits", testTimeout, func() bool {
		return len(read) > 0 || (f.isExposed() && f.polls.Load() > polls+5)
	})
	wasTold, wasAnswered := len(committed) > 0, len(read) > 0

	f.resume()
	if a := <-committed; a.code != "" {
		return how, errors.New("the commit gets " + a.code)
	}
	row, level := <-read, f.one(fmt.Sprint("select level from t where round = ", n))
	switch {
	case row.code != "":
		return how, errors.New("the reader gets " + row.code)
	case level != "off" && wasTold:
		return how, errors.New("the client is told of an unreplicated commit with " + level)
	case level != "off" && wasAnswered && row.value != "":
		return how, errors.New("the reader sees an unreplicated commit with " + level)
	}
	return how, nil
}

// setDefault replaces the stored values of synchronous_commit by that of a statement.
func (f *stallLab) setDefault(statement string) {
	f.t.Helper()
	for _, who := range []string{"role app", "database postgres", "role app in database postgres", "role all", "system"} {
		f.one("alter " + who + " reset synchronous_commit")
	}
	f.one(statement)
	loaded := f.one("select pg_conf_load_time()")
	f.one("select pg_reload_conf()")
	pgtest.Wait(f.t, "the reload", testTimeout, func() bool { return f.one("select pg_conf_load_time()") != loaded })
}

// cancel cancels a commit that waits in Postgres, and returns once the gateway has acted on that.
func (f *stallLab) cancel(ctx context.Context, conn *pgconn.PgConn, by string) {
	f.t.Helper()
	switch polls := f.polls.Load(); by {
	case "client":
		go func() { _ = conn.CancelRequest(ctx) }()
		pgtest.Wait(f.t, "the gateway has asked twice", testTimeout, func() bool { return f.polls.Load() > polls+1 })
		if !f.commitWaits() {
			f.t.Error("the gateway has passed on the cancel of a commit that waits")
		}
	case "another":
		f.one("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'")
		pgtest.Wait(f.t, "the gateway has noticed the cancel", testTimeout, f.isExposed)
	}
}

// TestContractStallSparesOthers: while replication is stalled, reads and commits with off go on.
func TestContractStallSparesOthers(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newStalling(t, lab)
		f.one("create table t (i int)")
		f.stall()
		f.one("insert into t values (0)") // the standby is behind from now on

		// On a busy machine any statement can be slow, also before the gateway has a catalog.
		first := f.connect("")
		pid := f.backend("state = 'idle'")
		f.signal(pid, syscall.SIGSTOP)
		set := begin(t.Context(), first, "set work_mem = '8MB'")
		f.waitSession(func(cs *clientSession) bool { return !cs.state.Idle() && time.Since(cs.silentSince) >= slowResponse })
		f.signal(pid, syscall.SIGCONT)
		if a := <-set; a.code != "" {
			t.Fatalf("a slow change of a setting gets %s", a.code)
		}
		_ = first.Close(t.Context())

		for options, script := range map[string]string{
			"":                         "select count(*) from t|begin|table t|commit|show synchronous_commit|select from pg_settings where name = 'synchronous_commit'",
			"application_name=local":   "begin|set local synchronous_commit to off|insert into t values (1)|commit",
			"application_name=set":     "set synchronous_commit = local|select count(*) from t|set synchronous_commit = off|simple: insert into t values (2)",
			"synchronous_commit=off":   "insert into t values (3)|simple: discard all|create table u ()",
			"synchronous_commit=local": "select count(*) from t|simple: discard all|begin|table t|commit",
		} {
			conn := f.connect(options)
			f.must(conn, script)
			_ = conn.Close(t.Context())
		}
	})
}

// TestContractExposedWithoutCatalog: a client has turned warnings off, and another session cancels its commit. The
// gateway reports that as exposed although it still waits for a catalog (PROTOCOL 16.26.b).
func TestContractExposedWithoutCatalog(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newStalling(t, lab)
		f.one("create table t (i int)")
		pgtest.Query(t, f.pg.Conn(), "begin; lock table pg_foreign_table") // which a catalog is read from
		quiet := f.connect("client_min_messages=error")
		defer quiet.Close(t.Context())
		f.stall()

		inserted := begin(t.Context(), quiet, "insert into t values (1)")
		pid := f.backend("wait_event = 'SyncRep'")
		f.waitSession(func(cs *clientSession) bool {
			return cs.state.LacksCatalog() && time.Since(cs.silentSince) >= slowResponse
		})
		f.one(fmt.Sprintf("select pg_cancel_backend(%d)", pid))
		pgtest.Wait(t, "the commit is reported as exposed", testTimeout, f.isExposed)

		// A gateway that gives up reports it too, but then the client has got 08007.
		f.resume()
		if a := <-inserted; a.code != "" {
			t.Errorf("the replicated commit gets %s", a.code)
		}
	})
}

// TestContractWithheldCancel: a client that has cancelled its commit finds no row, and its retry waits. A cancel that
// another gateway's client has suffered is known to this one (PROTOCOL 16.26.b).
func TestContractWithheldCancel(t *testing.T) {
	const insert = "insert into t values (1) on conflict do nothing"
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newStalling(t, lab), t.Context()
		f.one("create table t (i int primary key); create procedure p() language plpgsql as 'begin " + insert + "; commit; perform pg_sleep(600); end'")
		first, second := f.login(ctx), f.login(ctx)
		defer first.Close(ctx)
		defer second.Close(ctx)
		f.stall()
		called := begin(ctx, first, "call p()")
		pid := f.backend("wait_event = 'SyncRep'")
		if err := first.CancelRequest(ctx); err != nil {
			t.Fatal(err)
		}
		if a := <-called; a.code != "08007" {
			t.Errorf("the cancelled commit gets %+v", a)
		}
		if rows := f.must(second, "select count(*) from t"); rows != "0" {
			t.Errorf("the client sees %s rows", rows)
		}
		retried := begin(ctx, second, insert)
		f.backend("wait_event = 'transactionid'")
		f.resume()
		if a := <-retried; a.code != "" || f.must(second, "select count(*) from t") != "1" {
			t.Errorf("the retry gets %+v", a)
		}
		pgtest.Wait(t, "the rest of the procedure is cancelled", testTimeout, func() bool {
			return f.one(fmt.Sprint("select count(*) from pg_stat_activity where pid = ", pid)) == "0"
		})

		f.stall()
		f.one("insert into t values (2)")
		f.primary().server.Expose()
		pgtest.Wait(t, "the gateway hears of it", testTimeout, func() bool { return f.g.exposure.latest.Load() != nil })
		polls, read := f.polls.Load(), begin(ctx, second, "select i from t where i = 2")
		pgtest.Wait(t, "the reader is answered or waits", testTimeout, func() bool { return len(read) > 0 || f.polls.Load() > polls+2 })
		if len(read) > 0 {
			t.Error("the reader has not waited")
		}
		f.changeAfter(func() { f.one("delete from t where i = 2") }) // the next primary lacks the row
		if a := <-read; a != (answer{}) {
			t.Errorf("after the failover the reader gets %+v", a)
		}
	})
}

// TestContractNewSubscription: a subscription never has synchronous_commit = off by default if its statement is plain.
// Otherwise its client is answered only once the node has raised that (PROTOCOL 16.26.c).
func TestContractNewSubscription(t *testing.T) {
	const create = "create subscription s connection 'dbname=x' publication p"
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newStalling(t, lab), t.Context()
		conn := f.login(ctx)
		defer conn.Close(ctx)
		for script, want := range map[string]string{
			create + " with (connect = false)":                                                                      "on",
			"simple: select ';'; " + create + `, "q)" WITH (connect = 'false') -- ) ;` + "\n;":                      "on",
			"parse: c " + create + " with (connect = false)|select 1|bind: c":                                       "on",
			create + " with (connect = false, synchronous_commit = local)":                                          "local",
			"do $$ begin " + create + " with (connect = false); end $$":                                             "off",
			"create function f() returns void language sql as $$" + create + " with (connect = false)$$|select f()": "off",
		} {
			before, statement, found := strings.CutLast(script, "|")
			if found {
				f.must(conn, before)
			} else {
				statement = script
			}
			f.raiseFails.Store(true)
			created := begin(ctx, conn, statement)
			// The statement's warning flushes the result of an earlier one, so the node may be asked before the commit.
			pgtest.Wait(t, "the commit", testTimeout, func() bool { return len(created) > 0 || f.one("select count(*) from pg_subscription") == "1" })
			raises := f.raises.Load()
			pgtest.Wait(t, "the node is asked twice", testTimeout, func() bool { return len(created) > 0 || f.raises.Load() > raises+1 })
			if got := f.one("select subsynccommit from pg_subscription"); got != want || len(created) > 0 {
				t.Errorf("%s: has %q, and %d answers before the node's", script, got, len(created))
			}
			f.raiseFails.Store(false)
			if a := <-created; a.code != "" {
				t.Errorf("%s: %+v", script, a)
			}
			f.one("alter subscription s set (slot_name = none); drop subscription s; drop function if exists f")
		}
	})
}
