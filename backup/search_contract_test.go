// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestContractSearch: each kind of target yields exactly its rows, and drops are listed with their names.
func TestContractSearch(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Postgres14)
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "autovacuum=off\nmax_prepared_transactions=2\n", "--data-checksums")
		c := p.Conn()
		run := func(statements ...string) {
			for _, s := range statements {
				pgtest.Query(t, c, s)
			}
		}
		add := func(what string) { run("insert into t (what) values ('" + what + "')") }
		run("create table t (n serial, what text); create index i on t (n); create table old (a text primary key); create schema sales; create table sales.packed ()")
		a := startArchiver(t, p, b, 1, nil)
		pgtest.Wait(t, "a base backup", 2*time.Minute, func() bool { a.ship(t); return a.lastStatus().Tried != 0 })
		add("a")
		run("select pg_create_restore_point('once'), pg_create_restore_point('twice')")
		add("b")
		run("select pg_create_restore_point('twice')")
		a.clusterState.Asked++
		pgtest.Wait(t, "another one", 2*time.Minute, func() bool { a.ship(t); return a.lastStatus().Answered == 1 })
		add("c")
		lsn := p.One("select pg_current_wal_lsn()")
		run("select pg_switch_wal()", "vacuum full t", "drop index i", "reindex table old", "truncate old", "truncate old", "alter table old rename to renamed", "checkpoint")
		add("d")
		lost := p.One("select pg_walfile_name(pg_switch_wal())")
		run("begin; drop table t; rollback", "create table young (a serial)", "begin; savepoint s; drop table young, renamed; prepare transaction 'x'", "commit prepared 'x'")
		add("e")
		end, idle := p.One("select pg_current_wal_lsn()"), RecoveryTarget{Time: serverTime(p)}
		a.ship(t)

		q := Search{Bucket: b, Spool: filepath.Join(t.TempDir(), "spool")}
		list, err := q.ListDrops(t.Context(), time.Now().Add(-time.Hour))
		drops := list.Drops
		listed := ""
		for _, d := range drops {
			listed += fmt.Sprint(d.Tables, d.Unnamed)
		}
		if err != nil || listed != "[old] 0[old] 0[renamed young] 0" {
			t.Fatalf("the drops are %s (%v)", listed, err)
		}
		expect := func(text, want string) {
			t.Helper()
			m, bad := ParseRecoveryTarget(text)
			found, err := q.Find(t.Context(), m)
			rows := ""
			if err = cmp.Or(bad, err); err == nil {
				rows, err = restoreAt(t, l, found.RestorePlan)
			}
			if part, fails := strings.CutPrefix(want, "error: "); fails != (err != nil) || fails && !strings.Contains(err.Error(), part) || !fails && rows != want {
				t.Errorf("%s: %q, %v; want %s", text, rows, err, want)
			}
		}
		for text, want := range map[string]string{
			"point:once": "a", "point:twice": "a b", lsn: "a b c", drops[2].Target: "a b c d", end: "a b c d e", "point:none": "error: no restore point",
			"0/1": "error: before the first backup", "FF/0": "error: ends at", idle.String(): "error: no commit after",
		} {
			expect(text, want)
		}
		q.Cluster, q.Archived, q.Patience = a.clusterState.Cluster, func(context.Context) bool { return true }, time.Minute
		expect(idle.String(), "a b c d e")

		q.DataDir = p.Data
		successor := q // a cluster with the same data and a new ID, as after a promotion
		successor.Cluster = "fedcba9876543210"
		list, err = successor.ListDrops(t.Context(), time.Now().Add(-time.Hour))
		if err != nil || len(list.Drops) != len(drops) || len(list.Folders) != 1 || !list.Folders[0].Shortened {
			t.Errorf("a successor finds %+v (%v)", list, err)
		}
		methods := strings.FieldsSeq(p.One("select coalesce(array_to_string(enumvals, ' '), 'on') from pg_settings where name = 'wal_compression'"))
		for method := range methods {
			since := serverTime(p)
			// Under a new name, which only a page image shows.
			run("set wal_compression = "+method, "create schema gone create table t ()", "checkpoint", "alter table sales.packed rename to by_"+method,
				"truncate sales.by_"+method+"; drop schema gone cascade", "alter table sales.by_"+method+" rename to packed")
			a.ship(t)
			list, err := q.ListDrops(t.Context(), since)
			drops := list.Drops
			if err != nil || len(drops) != 1 || fmt.Sprint(drops[0].DatabaseName, drops[0].Qualified) != "postgres[{gone t} {sales by_"+method+"}]" {
				t.Errorf("with wal_compression=%s, the drops are %+v (%v)", method, drops, err)
			}
		}
		a.stop()
		if err := b.Delete(t.Context(), RepositoryID(q.Cluster, l.Version)+"/wal/"+lost+zstdSuffix); err != nil {
			t.Fatal(err)
		}
		expect(lsn, "a b c")
		expect(idle.String(), "error: "+lost)
	})
}

// TestContractLongRecord: a target just after a commit whose record fills many segments includes that transaction.
func TestContractLongRecord(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "autovacuum=off\n", "--data-checksums")
		p.One("create table t (n serial, what text); insert into t (what) values ('before') returning n")
		a := startArchiver(t, p, b, 1, nil)
		pgtest.Wait(t, "a base backup", 2*time.Minute, func() bool { a.ship(t); return a.lastStatus().Tried != 0 })
		c := p.Conn()
		// The commit record lists every subtransaction.
		pgtest.Query(t, c, `begin; insert into t (what) values ('long'); create unlogged table filler ();
			do $$ begin for i in 1..1600000 loop begin insert into filler default values; exception when others then raise; end; end loop; end $$`)
		start := p.One("select pg_current_wal_insert_lsn()")
		pgtest.Query(t, c, "commit")
		end, moment := p.One("select pg_current_wal_lsn()"), RecoveryTarget{Time: serverTime(p)}
		if p.One(fmt.Sprintf("select ('%s'::pg_lsn - '%s' > %d)::text", end, start, (prefetchSegments+2)<<20)) != "true" {
			t.Fatalf("the record from %s to %s is too short to show anything", start, end)
		}
		pgtest.Query(t, c, "insert into t (what) values ('after')")
		a.ship(t)

		expect := func(how string, plan *RestorePlan, err error) {
			rows := ""
			if err == nil {
				rows, err = restoreAt(t, l, plan)
			}
			if err != nil || rows != "before long" {
				t.Errorf("%s: %q, %v", how, rows, err)
			}
		}
		plan, err := PlanRestore(t.Context(), b, moment)
		expect("without a search", plan, err)
		for _, text := range []string{moment.String(), end} {
			m, bad := ParseRecoveryTarget(text)
			found, err := Search{Bucket: b, Spool: filepath.Join(t.TempDir(), "spool")}.Find(t.Context(), m)
			expect(text, found.RestorePlan, cmp.Or(bad, err))
		}

		defer func(real func(string) int64) { freeBytes = real }(freeBytes)
		freeBytes = func(string) int64 { return cluster.CloneReserve }
		_, err = Search{Bucket: b, Spool: filepath.Join(t.TempDir(), "spool")}.Find(t.Context(), moment)
		if err == nil || !strings.Contains(err.Error(), "too little space to read a long WAL record") {
			t.Errorf("on a volume that has only its reserve, the search ends with %v", err)
		}
	})
}
