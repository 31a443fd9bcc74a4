// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractStaleStatements: a session whose prepared statement has lived through a migration and a failover gets the
// answers of one that has only seen the migration (PROTOCOL 16.13).
func TestContractStaleStatements(t *testing.T) {
	const (
		query  = "select a from t where b > $1"
		create = "drop table if exists t; create table t as select true a, 5 b"
	)
	batch := func(all ...pgproto3.FrontendMessage) []request {
		s := &sequence{}
		s.add(append(all, &pgproto3.Sync{})...)
		return s.batch
	}
	run := func(name string) []request {
		return batch(&pgproto3.Bind{PreparedStatement: name, ParameterFormatCodes: []int16{1}, Parameters: [][]byte{{0, 0, 0, 1}}},
			&pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{})
	}
	sound := func(name string) []request { return batch(&pgproto3.Parse{Name: name, Query: "select 'n' || $1::int"}) }
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newTracing(t, lab)
		admin, b := f.pg.Conn(), &bench{failoverLab: f.failoverLab, user: "app"}
		for _, c := range []struct {
			statement, before, after string // DDL before the failover, and after the session is resumed
			portalOnly               bool   // the driver never describes the statement, like pgjdbc
			code                     string
		}{
			{query, "alter table t add c int", "", false, ""},
			{"select * from t where b > $1", "alter table t add c int", "", false, "0A000"},
			{"delete from t where b = $1 returning *", "alter table t add c int", "", false, "0A000"},
			{query, "alter table t alter a type text", "", true, "0A000"},
			{"delete from t where b = $1", "alter table t alter b type bigint", "", false, ""},
			{query, "alter table t drop a", "", false, "42703"},
			{"delete from t where b = $1", "drop table t", "", false, "42P01"},
			{"delete from t where b = $1 returning a", "drop table t", create, false, ""},
			{query, "alter table t drop a", "alter table t add a text", false, "08007"},
		} {
			pgtest.Query(t, admin, create)
			want, got := newStrict(b.connect(labHost+":"+strconv.Itoa(f.pg.Port), "", "")), newStrict(b.connect(f.address, "", ""))
			both := func(batches ...[]request) {
				t.Helper()
				for _, one := range batches {
					if err1, err2 := want.exchange(one), got.exchange(one); err1 != nil || err2 != nil || !slices.Equal(want.responses, got.responses) {
						t.Fatalf("%+v: %q gets %q (%v), want %q (%v)", c, encodeAll(one), got.responses, err2, want.responses, err1)
					}
				}
			}
			if both(sound("older"), batch(&pgproto3.Parse{Name: "s", Query: c.statement}), sound("newer"), run("s")); !c.portalOnly {
				both(batch(&pgproto3.Describe{ObjectType: 'S', Name: "s"}))
			}
			pgtest.Query(t, admin, c.before)
			for range 2 {
				f.failover()
				both(run("older"), run("newer"))
			}
			if pgtest.Query(t, admin, c.after+";select"); c.code == "08007" { // too late to refuse it, but no row may be misread
				if _ = got.exchange(run("s")); fmt.Sprintf("%.11s", got.responses) != "[FATAL 08007]" {
					t.Errorf("%+v: %q", c, got.responses)
				}
			} else {
				if both(run("s")); got.code != c.code {
					t.Errorf("%+v: %q", c, got.responses)
				}
				both(asBatch("begin", true), run("s"), run("s"), asBatch("rollback", true), sound("s"), asBatch("deallocate s", true), sound("s"), run("s"))
			}
			_, _ = want.Conn.Close(), got.Conn.Close()
		}
	})
}
