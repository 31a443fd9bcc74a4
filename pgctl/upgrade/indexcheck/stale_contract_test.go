// SPDX-License-Identifier: Apache-2.0

//go:build contract

package indexcheck_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
)

// staleLab is a server whose access method "own" passes for that of pgvecto.rs, and a volume's record of it.
type staleLab struct {
	*indexcheck.Stale
	t *testing.T
	s *pgtest.Server
}

func newStaleLab(t *testing.T, l *pgtest.Lab) *staleLab {
	s := l.Init("p", "max_prepared_transactions = 1\n", "--locale=C.UTF-8")
	s.Start()
	lab := &staleLab{t: t, s: s}
	lab.exec(`create access method own type index handler hashhandler;
		create operator class o default for type int using own as operator 1 =, function 1 hashint4(int);
		alter extension plpgsql add access method own; update pg_extension set extname = 'vectors';
		create table t (k int primary key); insert into t values (1)`)
	lab.defineKey("$1")
	lab.exec(`create index "My index" on t using own (f(k))`)
	lab.newVolume()
	return lab
}

func (l *staleLab) exec(sql string) { l.s.One(sql + "; select 1") }

func (l *staleLab) defineKey(expression string) {
	l.exec("create or replace function f(int) returns int immutable language plpgsql as 'begin return " + expression + "; end'")
}

// newVolume has another node take over the same database.
func (l *staleLab) newVolume() {
	l.Stale = &indexcheck.Stale{Ask: queryFunc(l.s), Dir: l.t.TempDir(), Unusable: func(error) bool { return false }}
}

// promote does what a node does from its start as a standby until it admits clients.
func (l *staleLab) promote() {
	l.t.Helper()
	if err := l.MarkReplayed(); err != nil {
		l.t.Fatal(err)
	}
	if _, err := l.Withdraw(l.t.Context()); err != nil {
		l.t.Fatal(err)
	}
}

// expect reviews the indexes, and compares the names of those that are stale.
func (l *staleLab) expect(when string, rebuild indexcheck.Rebuild, inUse, withdrawn string) indexcheck.StaleReport {
	l.t.Helper()
	r, err := l.Review(l.t.Context(), true, rebuild, func(string) {})
	names := func(list string) (all string) {
		for item := range strings.SplitSeq(list, "public.") {
			name, _, _ := strings.Cut(item, " in database")
			all += " " + name
		}
		return strings.TrimSpace(all)
	}
	if err != nil || names(r.InUse) != inUse || names(r.Withdrawn) != withdrawn {
		l.t.Fatalf("%s: %+v, %v", when, r, err)
	}
	return r
}

// answers reports whether a query reads the index.
func (l *staleLab) answers() bool {
	c := l.s.Conn()
	defer c.Close(l.t.Context())
	pgtest.Query(l.t, c, "set enable_seqscan = off")
	return strings.Contains(strings.Join(pgtest.Query(l.t, c, "explain select from t where f(k) = 1"), " "), "My index")
}

func (l *staleLab) invalidIndexes() string {
	return l.s.One("select coalesce(string_agg(indexrelid::regclass::text, ' '), '') from pg_index where not indisvalid")
}

const mine = `"My index"`

// TestContractStaleIndexes: on a volume that has been a standby, an index that standbys lack answers no query until it is
// rebuilt, whoever does that and however often it fails (PROTOCOL 8.6.a, 8.6.b).
func TestContractStaleIndexes(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		l := newStaleLab(t, lab)
		if l.expect("adopted", indexcheck.RebuildWithdrawn, "", ""); !l.answers() {
			t.Fatal("no query reads the index")
		}
		if l.promote(); l.answers() {
			t.Fatal("the stale index answers")
		}
		l.exec("insert into t values (2); create index later on t using own (k)")
		l.expect("with a new index", indexcheck.RebuildNone, "", mine)

		l.defineKey("$1 / 0")
		l.newVolume()
		l.promote()
		for _, rebuild := range []indexcheck.Rebuild{indexcheck.RebuildWithdrawn, indexcheck.RebuildNone} {
			if r := l.expect("after a failover and a failure", rebuild, "", mine); !strings.Contains(r.Obstacle, "division by zero") {
				t.Errorf("the obstacle is %q", r.Obstacle)
			}
		}
		l.defineKey("$1")
		l.expect("at the next attempt", indexcheck.RebuildWithdrawn, "", "")
		if invalid := l.invalidIndexes(); invalid != "" || !l.answers() || l.s.One("set enable_seqscan = off; select k from t where f(k) = 2") != "2" {
			t.Errorf("after the rebuild, these are invalid: %s", invalid)
		}

		l.exec("drop index later")
		if err := os.WriteFile(filepath.Join(l.Dir, "stale-indexes.json"), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		l.expect("with a damaged record", indexcheck.RebuildNone, "", mine)
		l.exec("reindex table t")
		l.expect("after the user's REINDEX", indexcheck.RebuildNone, "", "")

		old := `{"origin":{"cluster":"a","predecessor":2},"files":["` + l.s.One(`select pg_relation_filepath('"My index"')`) + `"]}`
		if err := os.WriteFile(filepath.Join(l.Dir, "stale-indexes.json"), []byte(old), 0o600); err != nil {
			t.Fatal(err)
		}
		l.expect("with a record of release 0.4.0", indexcheck.RebuildNone, "", mine)
	})
}

// TestContractIndexesLeftAlone: an index stays as it is if it enforces a constraint, if the user has left it invalid, or
// if the operator has opted out.
func TestContractIndexesLeftAlone(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		l := newStaleLab(t, lab)
		l.exec("create table u (k int, constraint once exclude using own (k with =)); insert into u values (0)")
		if _, err := queryFunc(l.s)(t.Context(), "", "create index concurrently failed on public.u using own ((1 / k))"); err == nil {
			t.Fatal("the index was built")
		}
		l.promote()
		l.expect("unasked", indexcheck.RebuildWithdrawn, "once", "")
		if _, err := queryFunc(l.s)(t.Context(), "", "insert into public.u values (0)"); err == nil || !strings.Contains(err.Error(), "once") {
			t.Errorf("a duplicate gets %v", err)
		}
		l.expect("on command", indexcheck.RebuildAll, "", "")
		if invalid := l.invalidIndexes(); invalid != "failed" {
			t.Errorf("these are invalid: %s", invalid)
		}

		l.exec("drop table u")
		l.Manual = true
		l.promote()
		if l.expect("opted out", indexcheck.RebuildWithdrawn, mine, ""); !l.answers() {
			t.Error("the index is out of use")
		}
		l.expect("opted out, on command", indexcheck.RebuildAll, "", "")
	})
}

// TestContractWithdrawalIsResumed: what keeps a database or an index from being withdrawn only postpones that.
func TestContractWithdrawalIsResumed(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		l := newStaleLab(t, lab)
		ask := queryFunc(l.s)
		elsewhere := func(sql string) {
			if _, err := ask(t.Context(), "template1", sql); err != nil {
				t.Fatal(err)
			}
		}
		elsewhere("alter database postgres allow_connections false")
		l.Ask = func(ctx context.Context, db, sql string) ([][]string, error) {
			return ask(ctx, map[bool]string{true: "template1", false: db}[db == ""], sql)
		}
		l.promote()
		elsewhere("alter database postgres allow_connections true")
		l.expect("in a database that was closed", indexcheck.RebuildNone, "", mine)
		l.expect("then", indexcheck.RebuildWithdrawn, "", "")

		errLost := errors.New("the connection is lost")
		l.Ask = func(ctx context.Context, db, sql string) ([][]string, error) {
			if strings.HasPrefix(sql, "UPDATE") {
				return nil, errLost
			}
			return ask(ctx, db, sql)
		}
		if _, err := l.Withdraw(t.Context()); err != nil || !l.answers() {
			t.Fatalf("after a mere restart: %v", err)
		}
		if err := l.MarkReplayed(); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Withdraw(t.Context()); !errors.Is(err, errLost) {
			t.Fatalf("clients would enter: %v", err)
		}
		l.Ask = ask
		if _, err := l.Withdraw(t.Context()); err != nil || l.answers() {
			t.Fatalf("the second attempt leaves the index in use: %v", err)
		}
		l.expect("then", indexcheck.RebuildWithdrawn, "", "")

		pgtest.Query(t, l.s.Conn(), `begin; drop index "My index"; prepare transaction 'p'`)
		l.promote()
		l.s.Conn().Exec(t.Context(), "rollback prepared 'p'").Close()
		l.expect("after a prepared transaction", indexcheck.RebuildNone, "", mine)
	})
}
