// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// execIn runs statements in a database, as one of its users.
func (w *testCluster) execIn(n *node, db, role, sql string) [][]string {
	w.t.Helper()
	rows, err := n.queryDatabase(w.ctx, db, "SET SESSION AUTHORIZATION "+role+"; SET search_path = public; "+sql)
	if err != nil {
		w.t.Fatalf("%s: %s: %v", n.name, sql, err)
	}
	return rows
}

// TestContractDiscarded: what a node wrote after a fork is counted by table, and its rows are written into files. Only
// a superuser's functions run as superuser for that, and the name of a database is no option of the server that reads
// the rows.
func TestContractDiscarded(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE eve LOGIN")
	_, err := a.execFresh(w.ctx, "test", "CREATE DATABASE shop OWNER eve")
	w.must(err)
	const option = "-r/tmp/written" // "write into this file"
	_, err = a.execFresh(w.ctx, "test", `CREATE DATABASE "`+option+`"`)
	w.must(err)
	mark := filepath.Join(w.dir, "trapped")
	w.execIn(a, "shop", "eve", `CREATE FUNCTION spring() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
			COPY (SELECT current_user) TO '`+mark+`'; RETURN 1; EXCEPTION WHEN insufficient_privilege THEN RETURN 1; END $$;
		CREATE FUNCTION trap(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.spring(); END $$;
		CREATE TABLE orders (id int PRIMARY KEY, what text);
		INSERT INTO orders SELECT i, 'old' FROM generate_series(1, 1000) i;
		CREATE INDEX ON orders ((id + trap(1)))`)
	w.sql(a, "CHECKPOINT")
	fork := parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0])

	w.execIn(a, "shop", "eve", "INSERT INTO orders VALUES (1001, 'two\nlines'), (1002, repeat('long', 10000))")
	w.execIn(a, "shop", "eve", "UPDATE orders SET what = 'changed' WHERE id = 7")
	w.execIn(a, "shop", "eve", "DELETE FROM orders WHERE id = 8")
	w.execIn(a, "shop", "eve", "BEGIN; INSERT INTO orders VALUES (1003, 'kept'); SAVEPOINT s; INSERT INTO orders VALUES (1004, 'undone'); ROLLBACK TO s; "+
		"SAVEPOINT s2; INSERT INTO orders VALUES (1005, 'in a subtransaction'); RELEASE s2; COMMIT")
	w.execIn(a, "shop", "eve", "BEGIN; INSERT INTO orders VALUES (1006, 'undone'); ROLLBACK")
	w.execIn(a, "shop", "postgres", `CREATE TABLE "New one" (x int); COPY "New one" FROM PROGRAM 'seq 500'`)
	w.execIn(a, "shop", "eve", "CREATE TABLE short (x int); INSERT INTO short VALUES (1); DROP TABLE short")
	w.sql(a, "CREATE TABLE other AS SELECT 1 AS x")
	w.execIn(a, option, "postgres", "CREATE TABLE t AS SELECT 1 AS x")
	if w.execIn(a, "shop", "postgres", "SELECT count(*) FROM orders WHERE id < 0"); !fsinfo.HasEntry(mark) {
		t.Fatal("a superuser's query does not trigger the trap: this test would find nothing")
	}
	w.must(os.Remove(mark))
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))

	w.must(a.recoverCrash(w.ctx))
	begun := time.Now()
	a.rowsLimit = time.Minute // on a busy machine, the rest of the tables would be left out
	a.saveDiverged(w.ctx, discarded.Fork{LSN: fork, Epoch: 2, Acked: true})
	t.Logf("saved in %v", time.Since(begun))
	if c, err := wal.ReadControl(a.opt.DataDir); err != nil || c.State != wal.StateShutDown {
		t.Errorf("the export left the server %s: %v", c.State, err)
	}
	if text, err := os.ReadFile(mark); err == nil {
		t.Errorf("a user's function ran as %s", text)
	}
	if fsinfo.HasEntry("/tmp/written") {
		t.Error("the name of a database was an option")
	}
	all := a.Discarded()
	if len(all) != 1 || all[0].Why != "" || all[0].Epoch != 2 || !all[0].Acked || all[0].Transactions != 8 || !all[0].Schema || all[0].More || all[0].Bytes < 1000 {
		t.Fatalf("discarded: %+v", all)
	}
	want := []discarded.Table{
		{Database: "shop", Name: `public."New one"`, Inserted: 500, File: "shop.public.New_one.csv"},
		{Database: "shop", Name: "public.orders", Inserted: 4, Updated: 1, Deleted: 1, File: "shop.public.orders.csv"},
		{Database: "shop", Inserted: 1},
		{Database: "postgres", Name: "public.other", Inserted: 1, File: "postgres.public.other.csv"},
		{Database: option, Name: "public.t", Inserted: 1, File: "-r_tmp_written.public.t.csv"},
	}
	if !slices.Equal(all[0].Tables, want) {
		t.Errorf("got %+v, want %+v", all[0].Tables, want)
	}
	if files, err := filepath.Glob(filepath.Join(all[0].Dir, "*.*")); err != nil || len(files) != 5 {
		t.Errorf("beside the WAL there are %q: %v", files, err)
	}

	w.restoreRows(a, all[0].Dir)
}

// restoreRows recovers the rows of a table as an operator would.
func (w *testCluster) restoreRows(a *node, dir string) {
	w.t.Helper()
	w.must(a.Start(w.ctx, StartSpec{}))
	w.execIn(a, "shop", "postgres", "CREATE TABLE back (LIKE orders); COPY back FROM '"+filepath.Join(dir, "shop.public.orders.csv")+"' CSV HEADER")
	got := w.execIn(a, "shop", "postgres", "SELECT string_agg(id || ' ' || left(what, 9), ', ' ORDER BY id), sum(length(what)) FROM back")
	if got[0][0] != "7 changed, 1001 two\nlines, 1002 longlongl, 1003 kept, 1005 in a subt" || got[0][1] != "40039" {
		w.t.Errorf("the rows are %q", got)
	}
}

// TestContractDiscardedOnce: what was saved is not saved again by the next attempt, and an export that times out leaves
// data that a rewind can use.
func TestContractDiscardedOnce(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE TABLE t AS SELECT 1 AS x")
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.must(a.recoverCrash(w.ctx))
	short, cancel := context.WithTimeout(w.ctx, 60*time.Millisecond)
	defer cancel()
	fork := discarded.Fork{LSN: cluster.LSN(1 << 24)}
	a.saveDiverged(short, fork)
	w.must(a.recoverCrash(w.ctx))
	if c, err := wal.ReadControl(a.opt.DataDir); err != nil || c.State != wal.StateShutDown {
		t.Errorf("the server is %s: %v", c.State, err)
	}
	first := a.Discarded()
	a.saveDiverged(w.ctx, fork)
	if again := a.Discarded(); len(first) != 1 || len(again) != 1 || again[0].At != first[0].At {
		t.Errorf("saved twice: %+v, %+v", first, again)
	}
}

// TestContractCancelledWaits: a client that cancels its wait for a standby is counted once, and named.
func TestContractCancelledWaits(t *testing.T) {
	w := newTestCluster(t)
	a := w.node("a", 0xa)
	w.must(a.Init(w.ctx))
	w.must(a.Prepare(w.ctx))
	w.must(a.Start(w.ctx, StartSpec{Settings: Settings{SyncNames: []string{"nobody"}, SyncK: 1}}))
	s, err := a.connect(w.ctx, "test", map[string]string{"synchronous_commit": "on", "log_statement": "all"})
	w.must(err)
	defer s.close()
	if _, err := s.query(w.ctx, "SELECT 'WARNING:  "+waitCancelled+"'"); err != nil { // in the log, but no such message
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := s.query(w.ctx, "CREATE TABLE public.t AS SELECT 1 AS x")
		done <- err
	}()
	w.waitFor("the commit waits, and is cancelled", func() bool {
		return len(w.sql(a, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")) > 0
	})
	w.must(<-done)
	n, by := 0, ""
	observe := func() {
		if st, err := a.Observe(w.ctx); err == nil && st.Cancelled > 0 {
			n, by = n+st.Cancelled, st.CancelledBy
		}
	}
	w.waitFor("it is counted", func() bool { observe(); return n > 0 })
	observe()
	if n != 1 || by != `role pgquorum_local in database postgres, from this node with "pgquorum_test"` {
		log, _ := os.ReadFile(filepath.Join(w.dir, "a", "log"))
		t.Errorf("counted %d, by %q:\n%s", n, by, log[max(0, len(log)-1000):])
	}
}

// TestContractDiscardedTrap: while the view is refreshed as the table's owner, the owner's function attaches an
// expression to it. The planner would run that as the superuser who copies the view.
func TestContractDiscardedTrap(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	if a.major() < pgmajors.Oldest {
		t.Skip("the trap needs statistics on expressions, which 13 does not have")
	}
	w.sql(a, "CREATE ROLE eve LOGIN IN ROLE pg_read_all_data")
	_, err := a.execFresh(w.ctx, "test", "CREATE DATABASE shop OWNER eve")
	w.must(err)
	mark := filepath.Join(w.dir, "trapped")
	w.execIn(a, "shop", "eve", `CREATE FUNCTION spring() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
			COPY (SELECT current_user) TO '`+mark+`'; RETURN 1; EXCEPTION WHEN insufficient_privilege THEN RETURN 1; END $$;
		CREATE FUNCTION second(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.spring(); END $$;
		CREATE FUNCTION plant() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
			CREATE STATISTICS public.s ON (id + public.second(1)) FROM pgquorum_discarded.t; RETURN 1; EXCEPTION WHEN others THEN RETURN 1; END $$;
		CREATE FUNCTION first(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.plant(); END $$;
		CREATE TABLE orders (id int);
		CREATE INDEX ON orders ((id + first(1)))`)
	w.sql(a, "CHECKPOINT")
	fork := parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0])
	w.execIn(a, "shop", "eve", "INSERT INTO orders VALUES (1)")
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.must(a.recoverCrash(w.ctx))
	a.rowsLimit = time.Minute
	a.saveDiverged(w.ctx, discarded.Fork{LSN: fork, Epoch: 2})
	if text, err := os.ReadFile(mark); err == nil {
		t.Errorf("a user's function ran as %s", text)
	}
	if all := a.Discarded(); len(all) != 1 || len(all[0].Tables) != 1 || all[0].Tables[0].File != "" {
		t.Errorf("want the table named, without its rows: %+v", all)
	}
}
