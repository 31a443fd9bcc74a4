// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/server/health"
)

// backdated is an SQL expression for the ID that lies so far before that of another expression.
func backdated(next string, age uint64) string {
	return fmt.Sprintf("((%s::text::bigint + (1::bigint << 32) - %d) %% (1::bigint << 32))::text::xid", next, age)
}

// nextMultixact is an SQL expression. Nothing but an age tells which one is next.
const nextMultixact = "(mxid_age('1') + 1)"

// TestContractWraparound: the problem is critical exactly while Postgres refuses IDs, and the remedy ends it. Postgres takes its limits from
// the catalogs, so a table that is backdated there brings it to the real stop.
func TestContractWraparound(t *testing.T) {
	for _, c := range []struct{ kind, column, next, write string }{
		{"transaction", "frozenxid", "pg_current_xact_id()", "SELECT pg_current_xact_id()"},
		{"multixact", "minmxid", nextMultixact, "BEGIN; SELECT FROM t FOR SHARE; SAVEPOINT s; SELECT FROM t FOR UPDATE; COMMIT"},
	} {
		t.Run(c.kind, func(t *testing.T) {
			w := newTestCluster(t)
			a := w.initPrimary("a", 0xa)
			problems := func() cluster.Problems {
				l, err := a.Problems(w.ctx, true)
				w.must(err)
				return l
			}
			w.sql(a, "CREATE ROLE boss LOGIN SUPERUSER; CREATE TABLE t AS SELECT 1 AS n")
			user := w.connectAs(a, "boss", "postgres", "")
			w.exec(user, "CREATE DATABASE shop")
			if l := problems(); len(l) > 0 {
				t.Fatal(l)
			}
			shop, left := w.connectAs(a, "boss", "shop", ""), uint64(3_000_000)
			if a.major() < 14 {
				left = map[string]uint64{"transaction": 1_000_000, "multixact": 100}[c.kind]
			}
			w.exec(shop, "CREATE TABLE old ()")
			locker := w.connectAs(a, "boss", "shop", "")
			w.exec(locker, "BEGIN; LOCK old IN SHARE UPDATE EXCLUSIVE MODE") // which keeps autovacuum from it
			age := math.MaxInt32 - left - 20
			w.exec(shop, fmt.Sprintf("UPDATE pg_class SET rel%[1]s = %[2]s WHERE relname = 'old'; UPDATE pg_database SET dat%[1]s = %[2]s WHERE datname = 'shop'",
				c.column, backdated(c.next, age)))
			w.exec(user, "VACUUM FREEZE") // which computes the limits again

			for refused, writes := false, 0; !refused; writes++ {
				l := problems()
				_, err := user.Exec(w.ctx, c.write).ReadAll()
				refused = err != nil
				want := cluster.SeverityError
				if refused {
					want = cluster.SeverityCritical
				}
				if len(l) != 1 || l[0].Severity != want || !strings.Contains(l[0].Summary, c.kind) || !strings.Contains(l[0].Detail, `"shop"`) ||
					refused && (writes == 0 || !strings.Contains(err.Error(), "not accepting commands")) {
					t.Fatalf("write %d has the error %v, and the problems were %#v", writes, err, l)
				}
			}
			xids, multixacts, _ := IDAgesOf(a.Postgres).Last()
			if got := map[string]uint64{"transaction": xids, "multixact": multixacts}[c.kind]; got != age+20 || min(xids, multixacts) > 1000 {
				t.Errorf("the ages are %d and %d", xids, multixacts)
			}

			w.exec(user, "ROLLBACK")
			w.exec(locker, "ROLLBACK")
			w.exec(shop, "VACUUM")
			w.waitFor("the problem has ended", func() bool { return len(problems()) == 0 })
			w.exec(user, c.write)
		})
	}
}

// agedServer is a server in which the database aged looks old, but only to the query: autovacuum would correct that.
type agedServer struct {
	health.Server
	conn *pgconn.PgConn
}

func (s agedServer) Query(ctx context.Context, sql string) (rows [][]string, err error) {
	out, err := s.conn.Exec(ctx, "BEGIN; UPDATE pg_database SET datfrozenxid = "+backdated("pg_current_xact_id()", 700e6)+
		" WHERE datname = 'aged'; "+sql+"; ROLLBACK").ReadAll()
	if err != nil {
		return nil, err
	}
	for _, values := range out[2].Rows {
		var r row
		for _, v := range values {
			r = append(r, string(v))
		}
		rows = append(rows, r)
	}
	return rows, nil
}

// TestContractWraparoundHolders: each kind of holder is named in the order of age, and the statement in the text removes it.
func TestContractWraparoundHolders(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.primaryAndStandby()
	for _, n := range []*node{b, a} {
		for _, setting := range []string{
			"autovacuum_freeze_max_age = 100000", "max_prepared_transactions = 2", "wal_level = logical", "autovacuum = off",
			"hot_standby_feedback = on", "wal_receiver_status_interval = 1",
		} {
			w.alterSystem(n, setting)
		}
		_, err := n.Stop(w.ctx, StopSpec{})
		w.must(err)
	}
	w.must(a.Start(w.ctx, StartSpec{}))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, cluster.SyncName("b", b.inc, 1))
	w.sql(a, "CREATE ROLE holder LOGIN SUPERUSER")
	connect := func(n *node) *pgconn.PgConn { return w.connectAs(n, "holder", "postgres", "") }
	admin := connect(a)
	w.exec(admin, "CREATE DATABASE aged")
	useIDs := func(n int) {
		w.exec(admin, fmt.Sprintf("DO $$BEGIN FOR i IN 1..%d LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END$$", n))
		end := w.value(admin, "SELECT pg_current_xact_id()")
		w.waitFor("the standby has replayed that", func() bool { return w.sql(b, "SELECT "+nextXIDSQL+" > '"+end+"'")[0][0] == "t" })
	}
	expect := func(cause, detail string) (p cluster.Problem) {
		t.Helper()
		defer func() { t.Log(p) }()
		w.waitFor("the problem has "+cause, func() bool {
			l, err := new(health.Checker).Run(w.ctx, agedServer{conn: admin}, true, health.Wraparound)
			if err != nil || len(l) != 1 {
				t.Fatal(l, err)
			}
			p = l[0]
			return strings.Contains(p.Summary, cause)
		})
		if p.Severity != cluster.SeverityWarning || !strings.Contains(p.Detail, `"aged"`) || !strings.Contains(p.Detail, detail) {
			t.Fatalf("want %q in %#v", detail, p)
		}
		return p
	}
	obey := func(p cluster.Problem) { w.exec(admin, p.Detail[strings.LastIndex(p.Detail, ": ")+2:]) }

	w.exec(admin, "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
	useIDs(10)
	reader := connect(b)
	w.exec(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
	useIDs(10)
	w.exec(connect(a), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
	useIDs(10)
	w.exec(connect(a), "BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'it''s'")
	expect("autovacuum is off", "") // none of them is old enough to be blamed
	useIDs(100_001)

	obey(expect("a replication slot", "slot cdc"))
	expect("a standby's feedback", `the standby "b" at 127.0.0.1`)
	_, err := b.Stop(w.ctx, StopSpec{})
	w.must(err)
	expect("an absent standby's feedback", cluster.SlotName(b.inc))
	w.sql(a, "SELECT pg_drop_replication_slot('"+cluster.SlotName(b.inc)+"')")
	obey(expect("a long transaction", "of holder from a unix socket"))
	obey(expect("a prepared transaction", `holder has prepared in the database "postgres"`))
	expect("autovacuum is off", "")
}
