// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// observeInBackground observes a node as its agent does, until the returned function is called. A server that seems
// unresponsive fails the test.
func (w *testCluster) observeInBackground(n *node) (stop func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		_ = poll.Until(ctx, 50*time.Millisecond, func() (bool, error) {
			attempt, done := context.WithTimeout(w.ctx, 10*time.Second)
			defer done()
			if _, err := n.Observe(attempt); errors.Is(err, context.DeadlineExceeded) {
				w.t.Errorf("%s seems unresponsive: %v", n.name, err)
			}
			return false, nil
		})
	})
	stop = func() {
		cancel()
		wg.Wait()
	}
	w.t.Cleanup(stop)
	return stop
}

// primaryAndStandby is a primary with a database shop, and its standby.
func (w *testCluster) primaryAndStandby(prepare ...func(*node)) (a, b *node) {
	a, b = w.initPrimary("a", 0xa), w.node("b", 0xb)
	for _, f := range prepare {
		f(a)
	}
	_, err := a.execFresh(w.ctx, "test", "CREATE DATABASE shop")
	w.must(err)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	return a, b
}

func (w *testCluster) value(c *pgconn.PgConn, sql string) string {
	w.t.Helper()
	out, err := c.Exec(w.ctx, sql).ReadAll()
	w.must(err)
	return string(out[0].Rows[0][0])
}

// awaitPooledIn waits until the server of each client has both sessions that are always pooled in this database.
func (w *testCluster) awaitPooledIn(db string, clients ...*pgconn.PgConn) {
	w.t.Helper()
	for _, c := range clients {
		w.waitFor("the pooled sessions are in "+db, func() bool {
			return w.value(c, "SELECT coalesce(string_agg(datname, ' '), '') FROM pg_stat_activity WHERE application_name IN ('pgquorum_observer', 'pgquorum_agent')") == db+" "+db
		})
	}
}

// TestContractSessionsVacateDatabase: every statement that needs a database to itself gets it, and our sessions stay
// open in another one, also on a standby (PROTOCOL 12.6).
func TestContractSessionsVacateDatabase(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.primaryAndStandby()
	stopA, stopB := w.observeInBackground(a), w.observeInBackground(b)
	user, reader := w.connectAs(a, "postgres", "shop", ""), w.connectAs(b, "postgres", "shop", "")
	w.exec(user, "SET allow_in_place_tablespaces = on")
	w.exec(user, "CREATE TABLESPACE other LOCATION ''")
	for _, step := range [][2]string{
		{"CREATE DATABASE copy TEMPLATE postgres", "postgres"},
		{"ALTER DATABASE postgres SET TABLESPACE other", "postgres"},
		{"ALTER DATABASE postgres RENAME TO old; ALTER DATABASE copy RENAME TO postgres", "postgres"},
		{"DROP DATABASE old", "postgres"},
		{"DROP DATABASE postgres WITH (FORCE)", "template1"},
		{"CREATE DATABASE postgres", "postgres"},
		{"DROP DATABASE postgres", "template1"},
		{"CREATE DATABASE second", "template1"},
		{"ALTER DATABASE template1 IS_TEMPLATE false", "template1"},
	} {
		w.awaitPooledInAfter(user, reader, step[0], step[1])
	}
	w.withConnectionsExhausted(a, "shop", func() {
		_, err := a.Observe(w.ctx)
		w.must(errors.Join(err, a.Checkpoint(w.ctx)))
	})
	w.awaitPooledInAfter(user, reader, "DROP DATABASE template1", "shop")
	w.waitFor("the primary reports what is missing", func() bool {
		return strings.Contains(strings.Join(w.maintainLogical(a, LogicalSlotSpec{Primary: true}).Advice, ""), "CREATE DATABASE postgres")
	})
	stopA()
	stopB()

	// A new process finds a database although both of initdb are gone, for a single-user server too.
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx), a.Close()))
	again, err := New(a.opt)
	w.must(err)
	again.SetCredentials(a.creds())
	a.Postgres = again
	t.Cleanup(func() { _ = again.Close() })
	w.must(a.recoverCrash(w.ctx))
	w.must(a.Start(w.ctx, StartSpec{}))
	_, err = a.EnsureRoles(w.ctx)
	w.must(err)

	// With one database left there is nowhere to go.
	w.observeInBackground(a)
	user = w.connectAs(a, "postgres", "shop", "")
	w.exec(user, "DROP DATABASE second")
	w.awaitPooledIn("shop", user)
	w.exec(user, "CREATE DATABASE postgres TEMPLATE shop")
	w.awaitPooledIn("postgres", user)
}

func (w *testCluster) awaitPooledInAfter(user, reader *pgconn.PgConn, sql, db string) {
	w.t.Helper()
	began := time.Now()
	w.exec(user, sql)
	w.t.Logf("%s: %v", sql, time.Since(began).Round(time.Millisecond))
	end := w.value(user, "SELECT pg_current_wal_flush_lsn()")
	w.waitFor("the standby has replayed it", func() bool { return w.value(reader, "SELECT pg_last_wal_replay_lsn() >= '"+end+"'") == "t" })
	w.awaitPooledIn(db, user, reader)
}

// withConnectionsExhausted calls f while superusers have all connections.
func (w *testCluster) withConnectionsExhausted(n *node, db string, f func()) {
	w.t.Helper()
	for {
		c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=postgres dbname=%s", n.Local().Dir, n.port, db))
		if sqlState(err) == codeTooManyConnections {
			f()
			return
		}
		w.must(err)
		defer c.Close(w.ctx)
	}
}

// TestContractTasksVacateDatabase: so do sessions that have a task in a database, and those of other nodes. Users'
// sessions are not terminated.
func TestContractTasksVacateDatabase(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.observeInBackground(a)
	user := w.connectAs(a, "postgres", "template1", "")
	w.exec(user, "CREATE DATABASE shop")
	env, err := a.sourceEnv(a.source(), "pgq_rewind_test")
	w.must(err)
	const sleep = "SELECT pg_sleep(CASE current_database() WHEN 'template1' THEN 0 ELSE 600 END)"
	check, rewind, own := make(chan error, 1), make(chan error, 1), make(chan error, 1)
	go func() { _, err := a.queryDatabase(w.ctx, "shop", sleep); check <- err }()
	go func() { _, err := a.querySource(w.ctx, mainDB, env, sleep); rewind <- err }()
	go func() { _, err := a.execFresh(w.ctx, "test", sleep); own <- err }()
	w.waitFor("all three are running", func() bool {
		return w.value(user, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "3"
	})
	w.exec(user, "ALTER DATABASE shop RENAME TO store")
	if err := <-check; err == nil {
		t.Error("a check that was cut short counts")
	}
	if len(rewind)+len(own) > 0 {
		t.Error("a session in another database was terminated")
	}
	w.exec(user, "DROP DATABASE postgres")
	if err := <-rewind; err == nil {
		t.Error("the other node has noticed nothing")
	}
	if err := <-own; err != nil {
		t.Errorf("our statement did not run again elsewhere: %v", err)
	}

	person := w.connectAs(a, "pgquorum_local", "store", "application_name=psql")
	if _, err := user.Exec(w.ctx, "DROP DATABASE store").ReadAll(); sqlState(err) != "55006" {
		t.Errorf("a database that a person uses: %v", err)
	}
	w.exec(person, "SELECT")
}

// runClient runs a program of Postgres as the superuser. It returns what the program has written to stdout and to
// stderr.
func (w *testCluster) runClient(n *node, program string, args ...string) (out, stderr string) {
	w.t.Helper()
	args = append([]string{"--host=" + n.Local().Dir, "--port=" + strconv.Itoa(n.port), "--username=postgres"}, args...)
	out, err := n.runTool(w.ctx, toolSpec{name: program, args: args, stderr: func(line string) { stderr += line + "\n" }})
	w.must(err)
	return out, stderr
}

// TestContractRestoreClean: a dump of pg_dumpall --clean replaces the data and leaves the cluster's roles as they were,
// wherever it comes from. Our role logs in by password here, so a password from the dump would lock it out.
func TestContractRestoreClean(t *testing.T) {
	w := newTestCluster(t)
	dump := func(n *node, name string) string {
		path := filepath.Join(w.dir, name+".sql")
		w.runClient(n, "pg_dumpall", "--clean", "--if-exists", "--file="+path)
		return path
	}
	const fill = "CREATE TABLE items AS SELECT generate_series(1, 1000) i"
	other := w.node("other", 0xc)
	other.SetCredentials(Credentials{Replication: "another-secret", Local: "another-local", Cert: w.cert, Key: w.key})
	w.must(errors.Join(other.Init(w.ctx), other.Prepare(w.ctx), other.Start(w.ctx, StartSpec{})))
	_, err := other.EnsureRoles(w.ctx)
	w.must(err)
	w.runClient(other, "psql", "--command="+fill)
	dumps := []string{dump(other, "other")}
	w.runClient(other, "psql", "--command=DROP OWNED BY pgquorum, pgquorum_local; DROP ROLE pgquorum, pgquorum_local")
	dumps = append(dumps, dump(other, "plain"))
	w.must(errors.Join(other.Kill(), other.Gone(w.ctx)))

	a := w.initPrimary("a", 0xa)
	a.opt.OSUser, a.config.OSUser = "", ""
	w.restartPrimary(a)
	w.observeInBackground(a)
	w.runClient(a, "psql", "--command="+fill)
	const roles = "SELECT string_agg(oid::text, ' ' ORDER BY oid) FROM pg_authid WHERE rolname LIKE 'pgquorum%'"
	before := w.sql(a, roles)[0][0]
	env, err := a.sourceEnv(a.source(), "pgq_rewind_test")
	w.must(err)
	for _, path := range append(dumps, dump(a, "own")) {
		_, stderr := w.runClient(a, "psql", "--quiet", "--file="+path)
		for line := range strings.Lines(stderr) {
			if strings.Contains(line, "ERROR") && !strings.Contains(line, `role "`) && !strings.Contains(line, "current user cannot be dropped") {
				t.Errorf("%s: %s", path, line)
			}
		}
		w.waitFor("pg_rewind can work in the new database", func() bool {
			_, _ = a.EnsureRoles(w.ctx)
			_, err := a.querySource(w.ctx, mainDB, env, "SELECT pg_read_binary_file('PG_VERSION')")
			return err == nil
		})
		// As a client: our own sessions stay in template1 until their next survey.
		got, _ := w.runClient(a, "psql", "--no-align", "--tuples-only", "--command=SELECT count(*), ("+roles+") FROM items")
		if want := "1000|" + before; strings.TrimSpace(got) != want {
			t.Errorf("%s: rows and roles are %q, want %q", path, got, want)
		}
	}
	if out, _ := w.runClient(a, "pg_dump", "template1"); strings.Contains(out, "pgquorum") {
		t.Errorf("new databases would inherit grants:\n%s", out)
	}
	text, err := os.ReadFile(dump(a, "last"))
	if err != nil || strings.Contains(string(text), "DATABASE template0") {
		t.Errorf("the dump shows how our roles are protected: %v", err)
	}
}

// TestContractRewindAwaitsGrants: database postgres was just recreated, and the source has yet to grant pg_rewind its
// rights.
func TestContractRewindAwaitsGrants(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.primaryAndStandby()
	d, err := a.Disk(w.ctx)
	w.must(err)
	fenced, err := b.Fence(w.ctx)
	w.must(err)
	_, err = b.Promote(w.ctx, 3, fenced.Position)
	w.must(errors.Join(err, b.Apply(w.ctx, Settings{SyncCommit: "local"})))
	w.sql(a, "CREATE TABLE lost ()")
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	w.observeInBackground(b)
	user := w.connectAs(b, "postgres", "shop", "options='-c synchronous_commit=local'")
	w.exec(user, "DROP DATABASE postgres WITH (FORCE)")
	w.exec(user, "CREATE DATABASE postgres")
	w.exec(user, "ALTER ROLE pgquorum SET log_statement = 'all'")
	w.awaitPooledIn("postgres", user)
	w.must(b.Checkpoint(w.ctx))

	rewound := make(chan error, 1)
	go func() {
		rewound <- a.Rewind(w.ctx, b.source(), RewindTarget{SystemID: d.Control.SystemID, Timeline: 3})
	}()
	w.waitFor("it has found that it has no rights", func() bool {
		log, err := os.ReadFile(filepath.Join(w.dir, b.name, "log"))
		return len(rewound) > 0 || err == nil && strings.Count(string(log), "statement: SELECT bool_and(has_function_privilege") > 1
	})
	_, err = b.EnsureRoles(w.ctx)
	w.must(errors.Join(err, <-rewound))
}

// TestContractSlotSyncVacatesDatabase: the slot sync worker does not keep database postgres from being dropped, and
// continues without it.
func TestContractSlotSyncVacatesDatabase(t *testing.T) {
	w := newTestCluster(t)
	if !pgmajors.FailoverSlots.In(w.node("probe", 0xc).major()) {
		t.Log("this version has no slot sync worker")
		return
	}
	a, b := w.primaryAndStandby(func(a *node) {
		w.alterSystem(a, "wal_level = logical")
		w.restartPrimary(a)
	})
	w.observeInBackground(a)
	w.observeInBackground(b)
	user := w.connectAs(a, "postgres", "shop", "")
	w.exec(user, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
	syncsIn := func(db string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute) // Postgres starts a worker every 10 s at most
		defer cancel()
		if err := poll.Until(ctx, 50*time.Millisecond, func() (bool, error) {
			w.exec(user, "SELECT pg_log_standby_snapshot(); SELECT count(*) FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
			l, err := b.MaintainLogicalSlots(w.ctx, LogicalSlotSpec{Slots: []string{"cdc"}})
			return err == nil && len(l.Unready) == 0 && w.value(user, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'pgquorum' AND datname = '"+db+"'") == "1", nil
		}); err != nil {
			t.Fatalf("the slot is not copied over database %s: %v", db, err)
		}
	}
	syncsIn(mainDB)
	w.exec(user, "DROP DATABASE postgres")
	syncsIn(templateDB)
	w.awaitStreaming(b, a, "b.e1")
	w.must(b.CheckSettings(w.ctx))
	w.exec(user, "CREATE DATABASE postgres")
}

// TestContractUnreachable: a start reports why it cannot connect, also if no error comes from Postgres.
func TestContractUnreachable(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	closeSessions(a.sessions.pooled)
	w.must(os.Remove(filepath.Join(a.Local().Dir, fmt.Sprintf(".s.PGSQL.%d", a.port))))
	ctx, cancel := context.WithTimeout(w.ctx, 20*time.Second)
	defer cancel()
	if err := a.awaitReady(ctx, a.supervisor.server, false); !errors.Is(err, os.ErrNotExist) || ctx.Err() != nil {
		t.Errorf("without a socket: %v; %v", err, ctx.Err())
	}
}

// TestContractDatabasePostgres: what docs/limits.md says about the database in which our sessions and grants are.
func TestContractDatabasePostgres(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	dump := func(args ...string) string {
		out, err := a.runTool(w.ctx, toolSpec{name: "pg_dump", env: []string{"PGPASSWORD=p"}, args: append(args, "-U", "postgres", "-h", "127.0.0.1", "-p", fmt.Sprint(a.port))})
		w.must(err)
		return out
	}
	if all, without := dump(), dump("-N", "pg_catalog"); !strings.Contains(all, "TO pgquorum") || strings.Contains(without, "TO pgquorum") {
		t.Errorf("a dump:\n%s\nwithout pg_catalog:\n%s", all, without)
	}
	w.exec(w.connectAs(a, "postgres", "template1", ""), "DROP DATABASE postgres WITH (FORCE)")
}
