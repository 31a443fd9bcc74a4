// SPDX-License-Identifier: Apache-2.0

//go:build contract

package indexcheck_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/pgquorum/pgquorum/internal/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/versions"
)

// TestContractStaleIndexes: an index that standbys lack is stale from when the data comes from another server, until it is rebuilt.
func TestContractStaleIndexes(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s := l.Init("p", "", "--locale=C.UTF-8")
		s.Start()
		s.One(`create access method own type index handler hashhandler;
			create operator class o default for type int using own as operator 1 =, function 1 hashint4(int);
			alter extension plpgsql add access method own; update pg_extension set extname = 'vectors';
			create function f(int) returns int immutable language sql as 'select $1';
			create table t (k int primary key); insert into t values (1); create index "My index" on t using own (f(k)); select 1`)
		found, err := versions.Compare(t.Context(), queryFunc(s))
		if err != nil {
			t.Fatal(err)
		}
		data := t.TempDir()
		p := indexcheck.Params{Ask: queryFunc(s), File: filepath.Join(data, "record"), Tell: func(string) {}, Cluster: "a", Epoch: 1}
		expect := func(when string, rebuild bool, pattern string) {
			t.Helper()
			p.Rebuild = rebuild
			if got, err := indexcheck.Stale(t.Context(), p, data, &found); err != nil || !regexp.MustCompile("^"+pattern+"$").MatchString(got) {
				t.Fatalf("%s: %q, %v", when, got, err)
			}
		}
		const mine = `public."My index" in database postgres \([^)]*\)`
		expect("adopted", false, "")
		p.Epoch, p.Predecessor = 3, 2
		expect("after a failover", false, mine)
		s.One(`create index later on t using own (k); select 1`)
		p.Epoch = 4
		expect("with a new index, after a restart", false, mine)

		s.One(`drop index later; create or replace function f(int) returns int immutable language sql as 'select $1 / 0'; select 1`)
		expect("in a failed rebuild", true, mine+".*division by zero.*")
		expect("after it", false, mine+".*division by zero.*")
		s.One(`create or replace function f(int) returns int immutable language sql as 'select $1'; select 1`)
		expect("in a rebuild", true, "")
		if n := s.One(`select count(*) from pg_index where not indisvalid`); n != "0" {
			t.Errorf("%s invalid indexes are left", n)
		}
		p.Predecessor = 0
		expect("once the failover is forgotten", false, "")

		for when, change := range map[string]func(){
			"after a restore":       func() { os.WriteFile(filepath.Join(data, "backup_label.old"), []byte("label"), 0o600) },
			"in another cluster":    func() { p.Cluster = "b" },
			"with a damaged record": func() { os.WriteFile(p.File, []byte("{"), 0o600) },
		} {
			change()
			expect(when, false, mine)
			s.One(`reindex table t; select 1`)
			expect(when+" and the user's REINDEX", false, "")
		}
	})
}
