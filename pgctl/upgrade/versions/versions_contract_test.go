// SPDX-License-Identifier: Apache-2.0

//go:build contract

package versions_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// TestContractUnreplicatedIndexes: indexes are found by the extension that brings their access method, and PGroonga's settings
// also when its library is not loaded.
func TestContractUnreplicatedIndexes(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "", "--locale=C.UTF-8")
		p.Start()
		ask := func(_ context.Context, db, sql string) ([][]string, error) {
			if db == "template1" {
				return nil, nil
			}
			return pgtest.Ask(p.Conn())(t.Context(), "set search_path = pg_catalog; "+sql)
		}
		compare := func(want string) {
			t.Helper()
			got, err := versions.Compare(t.Context(), ask)
			if text := strings.Join(got.NotCopied, "; "); err != nil || !strings.HasPrefix(text, want) || (text == "") != (want == "") {
				t.Fatalf("%q, not %q, %v", text, want, err)
			}
		}
		p.One(`create access method own type index handler gisthandler; create operator class o default for type box using own as
			function 1 gist_box_consistent(internal, box, smallint, oid, internal), function 2 gist_box_union(internal, internal),
			function 5 gist_box_penalty(internal, internal, internal), function 6 gist_box_picksplit(internal, internal),
			function 7 gist_box_same(box, box, internal); alter extension plpgsql add access method own; select 1`)
		p.One(`create table t (b box); create index "My index" on t using own (b); create index on t using own (b); create index on t using gist (b);
			create unlogged table u (b box); create index on u using own (b); select 1`)
		compare("")
		if got, err := versions.Compare(t.Context(), ask); err != nil || !strings.Contains(strings.Join(got.Unlogged, ""), "(public.u in database postgres)") {
			t.Errorf("unlogged: %q, %v", got.Unlogged, err)
		}
		p.One(`update pg_extension set extname = 'vectors'; select 1`)
		compare(`no standby has the indexes of pgvecto.rs (index public."My index" in database postgres and 1 more): `)
		p.One(`update pg_extension set extname = 'pgroonga'; select 1`)
		compare(`no standby has the indexes of PGroonga`)
		p.One(`alter database postgres set pgroonga.enable_wal = yes; select 1`)
		compare("")
	})
}

// TestContractVersionOfC: in Postgres 15 any role can give a version to a collation that has none. That must not be
// taken for an image without collation versions.
func TestContractVersionOfC(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "", "--locale=C.UTF-8")
		p.Start()
		p.One(`create collation y (locale = 'C'); create table t (k text collate y); update pg_collation set collversion = '1' where collname = 'y'; select 1`)
		got, err := versions.Compare(t.Context(), func(_ context.Context, _, sql string) ([][]string, error) {
			return pgtest.Ask(p.Conn())(t.Context(), sql)
		})
		if err != nil || len(got.Collations) > 0 {
			t.Errorf("%+v, %v", got.Collations, err)
		}
	})
}

// TestContractCompare: what Postgres records of collations and extensions is what we compare with.
func TestContractCompare(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "", "--locale=C.UTF-8")
		p.Start()
		ask := func(_ context.Context, _, sql string) ([][]string, error) {
			return pgtest.Ask(p.Conn())(t.Context(), sql)
		}
		compare := func(want ...string) {
			t.Helper()
			all, err := versions.Compare(t.Context(), ask)
			got := slices.Concat(all.Sorted, all.Differs)
			if err != nil || len(got) != len(want) {
				t.Fatalf("%v, %v", got, err)
			}
			for i, w := range want {
				if !strings.HasPrefix(got[i], w) {
					t.Errorf("%s, not %s", got[i], w)
				}
			}
		}
		p.One(`create collation mine (provider = icu, locale = 'de'); create table t (x text collate mine); select 1`)
		compare()
		p.One(`update pg_collation set collversion = '1.0' where collname = 'mine'; select 1`)
		compare("collation mine has version ")
		p.One(`create collation long (provider = icu, locale = 'de', version = '` + strings.Repeat("9", 2<<20) + `'); alter table t add y text collate long; select 1`)
		wantShortFindings(t, ask, 2)
		p.One(`drop table t; select 1`) // nothing is sorted by it any more
		compare()
		p.One(`create extension pg_stat_statements; select 1`)
		compare("extension pg_stat_statements needs pg_stat_statements in shared_preload_libraries, where this node does not have it")
		p.One(`drop extension pg_stat_statements; create extension citext version '1.4'; select 1`)
		all, err := versions.Compare(t.Context(), ask)
		if err != nil || len(all.Differs) > 0 || len(all.Updates) != 1 || !strings.HasSuffix(all.Updates[0], "run ALTER EXTENSION citext UPDATE") {
			t.Errorf("an extension that can be updated: %+v, %v", all, err)
		}
		p.One(`drop extension citext; update pg_extension set extversion = '0.9'; select 1`)
		compare("extension plpgsql is 1.0 in this image, and 0.9 in the data")
		p.One(`update pg_extension set extname = 'gone'; select 1`)
		if !pgmajors.DatabaseCollationVersion.In(l.Version) {
			compare("extension gone is not in this image")
			return
		}
		p.One(`update pg_database set datcollversion = '1.0'; select 1`)
		compare("the collation of databases has version ", "extension gone is not in this image")
		p.One(`update pg_database set datcollversion = repeat('9', 100000); select 1`) // so much fits into its row
		wantShortFindings(t, ask, 1)
	})
}

// wantShortFindings expects this many collation findings, and short ones. Users choose the versions, and an oversized
// message reaches no other node.
func wantShortFindings(t *testing.T, ask versions.QueryFunc, want int) {
	t.Helper()
	all, err := versions.Compare(t.Context(), ask)
	if size := len(strings.Join(all.Sorted, "")); err != nil || len(all.Sorted) != want || size > 2000 {
		t.Errorf("%d findings about collations have %d bytes, %v", len(all.Sorted), size, err)
	}
}

// TestContractSyncCommitOverrides: whoever lowers synchronous_commit is named. The SET clause of a function does not count, because
// the commit comes after the function.
func TestContractSyncCommitOverrides(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "synchronous_standby_names = 'nobody'\n", "--locale=C.UTF-8")
		p.Start()
		ask := func(_ context.Context, db, sql string) ([][]string, error) {
			if db == "template1" {
				return nil, nil
			}
			return pgtest.Ask(p.Conn())(t.Context(), "set search_path = pg_catalog; "+sql)
		}
		lowered := func() (all []string) {
			t.Helper()
			got, err := versions.Compare(t.Context(), ask)
			if err != nil {
				t.Fatal(err)
			}
			for _, x := range got.Lowered {
				all = append(all, x.Who+" "+x.Value)
			}
			return all
		}
		const local = "set synchronous_commit = local; "
		p.One(local + `create role batch; create role "Etl"; create table t (x int);
			create function clause() returns void language sql set synchronous_commit = off as 'insert into t values (1)';
			create function body() returns void language plpgsql as 'begin set local synchronous_commit to off; insert into t values (2); end';
			create function reads() returns text language plpgsql as 'begin return current_setting(''synchronous_commit''); end';
			alter role batch set synchronous_commit = remote_apply; select 1`)
		if got := lowered(); !slices.Equal(got, []string{"function public.body() in database postgres "}) {
			t.Errorf("lowered: %q", got)
		}
		p.One(local + `alter role batch set synchronous_commit = off; alter role "Etl" in database postgres set synchronous_commit = local;
			alter database postgres set synchronous_commit = remote_write;
			create subscription usual connection '' publication p with (connect = false);
			create subscription safe connection '' publication p with (connect = false, synchronous_commit = on); select 1`)
		want := []string{"subscription usual in database postgres off", "database postgres remote_write", "role batch off", "role Etl in database postgres local", "function public.body() in database postgres "}
		if got := lowered(); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Errorf("lowered: %q", got)
		}
		p.One(local + "alter database postgres reset synchronous_commit; select 1")

		returns := func(sql string) bool { // before anybody has acknowledged its commit
			c, done := p.Conn(), make(chan error, 1)
			go func() {
				_, err := pgtest.TryQuery(c, sql)
				done <- err
			}()
			waits := false
			pgtest.Wait(t, sql+" returns or waits", 20*time.Second, func() bool {
				select {
				case err := <-done:
					if err != nil {
						t.Fatal(err)
					}
					return true
				default:
					waits = p.One(fmt.Sprintf("select count(*) from pg_stat_activity where wait_event = 'SyncRep' and pid = %d", c.PID())) == "1"
					return waits
				}
			})
			return !waits
		}
		if !returns("select body()") || returns("select clause()") {
			t.Error("the clause of a function lowers synchronous_commit for its caller, or its body does not")
		}
	})
}
