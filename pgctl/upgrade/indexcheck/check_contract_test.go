// SPDX-License-Identifier: Apache-2.0

//go:build contract

package indexcheck_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// queryFunc opens a session for each query, with our search_path.
func queryFunc(s *pgtest.Server) versions.QueryFunc {
	return func(ctx context.Context, db, sql string) ([][]string, error) {
		if db == "" {
			db = "postgres"
		}
		c, err := pgconn.Connect(ctx, fmt.Sprintf("host=%s port=%d user=postgres dbname=%s sslmode=disable options='-c search_path=pg_catalog'", s.Lab.Dir, s.Port, db))
		if err != nil {
			return nil, err
		}
		defer c.Close(ctx)
		rows, err := pgtest.Ask(c)(ctx, sql)
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Detail != "" {
			err = fmt.Errorf("%w: %s", err, e.Detail)
		}
		return rows, err
	}
}

// check checks a server as its node would.
func check(t *testing.T, s *pgtest.Server, job indexcheck.Job) indexcheck.Result {
	t.Helper()
	found, err := versions.Compare(t.Context(), queryFunc(s))
	if err != nil {
		t.Fatal(err)
	}
	r, err := indexcheck.Check(t.Context(), indexcheck.Params{
		Ask: queryFunc(s), File: filepath.Join(s.Lab.Dir, s.Name+".json"), Role: `"repl"`, Tell: func(text string) { t.Log(s.Name, text) }, Job: job,
	}, &found)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s %+v: %+v", s.Name, job, r)
	return r
}

// TestContractCollationUpdate simulates an ICU update: a collation keeps its name but changes its order and version.
// The standby detects it, the primary rebuilds, and only then is the new version recorded.
func TestContractCollationUpdate(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "wal_level=replica\nautovacuum=off\n", "--locale=C.UTF-8", "--encoding=UTF8")
		p.Start()
		p.One(`create role repl; create collation mine (provider = icu, locale = 'en'); select 1`)
		p.One(`create table t (x text collate mine primary key, tags text[] collate mine, c text collate "C");
			insert into t select chr(97 + i % 26) || i, array['a'], i from generate_series(1, 5000) i;
			create index "My tags" on t using gin (tags); create index on t (c); create unique index part on t (x) where x < 'b'; select 1`)
		b := p.Backup("b", fmt.Sprintf("primary_conninfo='host=%s port=%d user=postgres'\n", l.Dir, p.Port))
		b.Start()
		inspect := func(s *pgtest.Server, job indexcheck.Job) indexcheck.Result {
			t.Helper()
			if s == b {
				end := p.One("select pg_current_wal_lsn()")
				pgtest.Wait(t, "the standby to replay", 30*time.Second, func() bool { return s.One("select pg_last_wal_replay_lsn() >= '"+end+"'") == "t" })
			}
			return check(t, s, job)
		}
		want := func(r indexcheck.Result, state cluster.IndexCheck, parts ...string) {
			t.Helper()
			text := strings.Join(r.Differs, "; ")
			for _, part := range parts {
				if !strings.Contains(text, part) {
					t.Errorf("%q does not contain %q", text, part)
				}
			}
			if r.Texts != state {
				t.Fatalf("the index state is %q, not %q", r.Texts, state)
			}
		}
		locale := "colliculocale"
		switch {
		case l.Version >= 17:
			locale = "colllocale"
		case l.Version < 15:
			locale = "collctype = 'et', collcollate"
		}
		records := func(old bool) {
			t.Helper()
			if v := p.One("select collversion from pg_collation where collname = 'mine'"); (v == "1.0") != old {
				t.Fatalf("the catalog records version %s", v)
			}
		}
		want(inspect(b, indexcheck.Job{}), cluster.IndexCheckNotNeeded)
		p.One(`update pg_collation set collversion = '1.0' where collname = 'mine'; select 1`)
		want(inspect(b, indexcheck.Job{}), cluster.IndexCheckUnavailable, "use the same image on every node") // until the primary has made the extension
		p.One(`drop index "My tags"; select 1`)                                                               // nothing can check it
		want(inspect(p, indexcheck.Job{Epoch: 1}), cluster.IndexCheckNotNeeded)
		records(false)
		p.One(`create index "My tags" on t using gin (tags); select 1`)
		p.One(`update pg_collation set collversion = '1.0', ` + locale + ` = 'et' where collname = 'mine'; select 1`)
		want(inspect(b, indexcheck.Job{}), cluster.IndexCheckFailed, "public.t_pkey in database postgres (", "run pgquorum reindex")

		want(inspect(p, indexcheck.Job{Epoch: 2}), cluster.IndexCheckFailed, "public.t_pkey", `public."My tags"`)
		checkDuringReindex(t, p, func() { check(t, p, indexcheck.Job{Epoch: 2}) })
		records(true)                                                           // there is not proof
		p.One(`insert into t select * from t on conflict do nothing; select 1`) // the misordered index misses some conflicts
		if p.One(`select count(*) > 5000 from t`) != "t" {
			t.Fatal("no duplicates were inserted")
		}
		want(inspect(p, indexcheck.Job{Epoch: 2, Rebuild: true}), cluster.IndexCheckFailed, "is duplicated")
		p.One(`delete from t a using t b where a.ctid > b.ctid and a.c = b.c; select 1`)
		want(inspect(p, indexcheck.Job{Epoch: 2, Rebuild: true}), cluster.IndexCheckNotNeeded)
		records(false)
		want(inspect(b, indexcheck.Job{}), cluster.IndexCheckNotNeeded)
		interruptReindex(t, p)
		want(inspect(p, indexcheck.Job{Epoch: 3}), cluster.IndexCheckNotNeeded)
		want(inspect(p, indexcheck.Job{Epoch: 3}), cluster.IndexCheckNotNeeded)
		if p.One(`select (select count(*) from pg_extension where extname = 'amcheck') + (select count(*) from pg_index where not indisvalid)`) != "0" {
			t.Error("the extension or an invalid index remains")
		}
	})
}

// checkDuringReindex runs a check while an operator's REINDEX CONCURRENTLY waits for an open transaction.
func checkDuringReindex(t *testing.T, p *pgtest.Server, inspect func()) {
	t.Helper()
	writer, operator := p.Conn(), p.Conn()
	for _, sql := range []string{"begin", "delete from t where x = ''"} {
		if _, err := writer.Exec(t.Context(), sql).ReadAll(); err != nil {
			t.Fatal(err)
		}
	}
	rebuilt := make(chan error, 1)
	go func() {
		_, err := operator.Exec(context.WithoutCancel(t.Context()), "reindex index concurrently t_c_idx").ReadAll()
		rebuilt <- err
	}()
	pgtest.Wait(t, "the rebuild to begin", 30*time.Second, func() bool {
		return p.One("select count(*) from pg_class where relname = 't_c_idx_ccnew'") == "1"
	})
	checked := make(chan bool)
	go func() { inspect(); close(checked) }()
	pgtest.Wait(t, "the check to end, or to wait for the operator", 30*time.Second, func() bool {
		select {
		case <-checked:
			return true
		default:
			return p.One("select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like 'DROP INDEX%'") == "1"
		}
	})
	if _, err := writer.Exec(t.Context(), "commit").ReadAll(); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-rebuilt:
		if err != nil {
			t.Errorf("an operator's rebuild was aborted by a check: %v", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("an operator's rebuild is blocked by a check")
	}
	<-checked
}

// checkDuringVacuum runs a check while the table has a vacuum's lock. The check must neither block nor record the
// version.
func checkDuringVacuum(t *testing.T, p *pgtest.Server) {
	t.Helper()
	vacuum := p.Conn()
	pgtest.Query(t, vacuum, "begin; lock table t in share update exclusive mode")
	if r := check(t, p, indexcheck.Job{Epoch: 3}); r.Texts != cluster.IndexCheckPassed {
		t.Errorf("while the old index cannot be dropped, the index state is %q", r.Texts)
	}
	pgtest.Query(t, vacuum, "commit")
}

// interruptReindex cancels a REINDEX CONCURRENTLY after the swap, while a reader delays the drop of the old index.
func interruptReindex(t *testing.T, p *pgtest.Server) {
	t.Helper()
	p.One(`drop index "My tags"; update pg_collation set collversion = '1.0' where collname = 'mine'; select 1`)
	reader, rebuilder := p.Conn(), p.Conn()
	pgtest.Query(t, reader, "begin; lock table t in access share mode")
	ended := make(chan error, 1)
	pid := rebuilder.PID()
	go func() {
		_, err := pgtest.TryQuery(rebuilder, "reindex index concurrently t_pkey")
		ended <- err
	}()
	pgtest.Wait(t, "the new index to be in use", 30*time.Second, func() bool {
		return p.One("select count(*) from pg_class where relname = 't_pkey_ccold'") == "1"
	})
	p.One(fmt.Sprintf("select pg_cancel_backend(%d)", pid))
	if err := <-ended; err == nil {
		t.Fatal("the rebuild was not interrupted")
	}
	pgtest.Query(t, reader, "commit")
	checkDuringVacuum(t, p)
}

// TestContractNoVersion simulates data from Alpine in another image: no recorded version, and another sort order. It
// affects the default collation, and so strings inside other types too.
func TestContractNoVersion(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		if !pgmajors.DatabaseCollationVersion.In(l.Version) {
			checkTwin(t, l)
			return
		}
		p := l.Init("p", "autovacuum=off\n", "--locale=C.UTF-8", "--encoding=UTF8", "--locale-provider=icu", "--icu-locale=en")
		p.Start()
		locale := "daticulocale"
		if l.Version >= 17 {
			locale = "datlocale"
		}
		p.One(`create role repl; create table t (x text primary key); insert into t select chr(97 + i % 26) || i from generate_series(1, 5000) i;
			create extension btree_gist; create table rooms (x text, exclude using gist (x with =)); create type pair as (x text); create index of_row on t ((row(x)::pair));
			create table j (doc jsonb); create index of_json on j (doc); insert into j select to_jsonb(x) from t;
			update pg_database set datcollversion = null, ` + locale + ` = 'et' where datname = 'postgres'; select 1`)
		r := check(t, p, indexcheck.Job{Epoch: 1})
		for _, index := range []string{"t_pkey", "of_row", "of_json"} {
			if r.Texts != cluster.IndexCheckFailed || !strings.Contains(r.Rebuild, index) {
				t.Fatalf("%s before a rebuild: %+v", index, r)
			}
		}
		check(t, p, indexcheck.Job{Epoch: 1, Rebuild: true})
		if found, err := versions.Compare(t.Context(), queryFunc(p)); err != nil || len(found.Collations) > 0 {
			t.Errorf("after a rebuild: %+v, %v", found.Collations, err)
		}
		if l.Version >= 16 {
			p.One(`create index on t (x collate unicode); update pg_collation set collversion = '1.0' where collname = 'unicode'; select 1`)
			if check(t, p, indexcheck.Job{Epoch: 1}); p.One(`select collversion from pg_collation where collname = 'unicode'`) == "1.0" {
				t.Error("a collation that is built in was overlooked")
			}
		}
	})
}

// checkTwin: where a database records no collation version, that of the imported collation of its locale counts.
func checkTwin(t *testing.T, l *pgtest.Lab) {
	p := l.Init("p", "autovacuum=off\n", "--locale=C")
	p.Start()
	p.One(`create role repl; create table t (x text primary key);
		insert into t select chr(65 + i % 2 * 32 + i % 25) || i from generate_series(1, 5000) i; select 1`)
	if r := check(t, p, indexcheck.Job{Epoch: 1}); r.Texts != cluster.IndexCheckNotNeeded {
		t.Fatalf("in the C locale: %+v", r)
	}
	p.One(`update pg_database set datcollate = 'en_US.UTF-8', encoding = pg_char_to_encoding('UTF8') where datname = 'postgres';
		update pg_collation set collversion = '1.0' where collname like 'en\_US%' and collprovider = 'c'; select 1`)
	if r := check(t, p, indexcheck.Job{Epoch: 1}); r.Texts != cluster.IndexCheckFailed || !strings.Contains(r.Rebuild, "t_pkey") {
		t.Fatalf("in another order: %+v", r)
	}
	check(t, p, indexcheck.Job{Epoch: 1, Rebuild: true})
	if found, err := versions.Compare(t.Context(), queryFunc(p)); err != nil || len(found.Collations) > 0 {
		t.Errorf("after a rebuild: %+v, %v", found.Collations, err)
	}
}

// TestContractAfterUpgrade: pg_upgrade leaves this image's versions on initdb's ICU collations, so the first check verifies
// their indexes although nothing differs.
func TestContractAfterUpgrade(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "autovacuum=off\n", "--locale=C.UTF-8", "--encoding=UTF8")
		p.Start()
		p.One(`create role repl; create table t (x text collate "et-x-icu" primary key); insert into t select chr(97 + i % 26) || i from generate_series(1, 5000) i;
			update pg_index set indcollation = (select oid::text::oidvector from pg_collation where collname = 'en-x-icu') where indrelid = 't'::regclass; select 1`)
		if r := check(t, p, indexcheck.Job{Epoch: 1}); r.Texts != cluster.IndexCheckNotNeeded {
			t.Fatalf("the versions differ: %+v", r)
		}
		for _, job := range []indexcheck.Job{{Epoch: 1, Upgraded: true}, {Epoch: 2}} {
			if r := check(t, p, job); r.Texts != cluster.IndexCheckFailed {
				t.Errorf("%+v: %+v", job, r)
			}
		}
	})
}
