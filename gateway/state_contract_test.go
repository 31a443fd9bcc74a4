// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// moved are sessions that did something, and a question that shows whether they still have what came of it. They go on at another server.
var moved = []struct{ did, ask string }{
	{"set app.a = '1'", "show app.a"},
	{"begin|set app.a = '1'|commit", "show app.a"},
	{"begin|set app.a = '1'|rollback", "select coalesce(current_setting('app.a', true), '')"},
	{"begin|set local app.a = '1'|commit", "select coalesce(current_setting('app.a', true), '')"},
	{"set app.a = '1'|set app.b = '2'|set app.a to default", "select current_setting('app.a', true) || current_setting('app.b', true)"},
	{"set local.a = '1'", "select coalesce(current_setting('local.a', true), '')"},
	{"set time zone 'Asia/Tokyo'", "show timezone"},
	{"set names 'latin1'", "show client_encoding"},
	{"set schema 'pg_catalog'", "show search_path"},
	{"set bytea_output = 'escape'|reset all", "show bytea_output"},
	{"set session characteristics as transaction read only", "show default_transaction_read_only"},
	{"set role pg_monitor|reset all", "select current_user"},
	{"set session authorization pg_monitor", "select session_user"},
	{"set session authorization pg_monitor|reset session authorization", "select session_user"},
	{"set role pg_monitor|create temp table t as select 1|discard all", "select current_user"},
	{"copy rows from stdin", "select count(*) % 50000 from rows"},
}

// ended are sessions that have what no other server has.
var ended = []string{
	"listen a",
	"prepare a as select 1",
	"create temp table a as select 1",
	"create /* b, c, d and e */ temp table a as select 1",
	"select 1 as b into local temp a",
	"set search_path = pg_temp|create table a as select 1 as b",
	`select "pg_advisory_lock"(1)`,
	"begin|declare a cursor with /* b */ hold for select 1|commit",
	"select set_config('app.a', '1, true)', false)",
	"with a as (select set_config('app.a', '1', false)) select from a",
	"update pg_settings set setting = 'escape' where name = 'bytea_output'",
	"begin|set app.a = '1'|savepoint a|set app.a = '2'|rollback to a|commit",
	"set seed = 0.5",
	"load 'plpgsql'|discard all",
	"do 'begin end'",
	"alter role app set synchronous_commit = off", // stays
}

// altered are prepared statements whose table changes before the primary does. A driver would read or write their values as the old types.
var altered = []struct {
	statement, change string
	portal            bool // the driver asks for the columns of a portal, as pgjdbc does, and never about the statement
	ends              bool
}{
	{"select a from changes where b > $1", "alter a type float4", false, true},
	{"select a from changes where b > $1", "alter a type float4", true, true},
	{"select * from changes where b > $1", "drop a, add a int4", false, true},
	{"update changes set a = $1", "alter a type float4", false, true},
	{"select a from changes where b > $1", "add c int", false, false},
	{"select a, b from changes where b > $1", "alter b type varchar(9)", true, false},
}

// TestContractState: whatever a client did, after a change of the primary its session is as it was, or has ended.
func TestContractState(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		pg := lab.Init("a", "fsync=off\n")
		if err := os.WriteFile(filepath.Join(pg.Data, "pg_hba.conf"), []byte("local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		pg.Start()
		l := newKept(t, patience, nil, nil)
		stored, err := l.a.host.Login(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		pgtest.Query(t, pg.Conn(), "create role app login superuser password '"+stored.Verifier+"'; create table rows (a text)")
		l.a.port, l.b.port = pg.Port, pg.Port // what is committed is there at once
		c := &changing{lab: l, epoch: 1}
		c.change()
		for _, m := range moved {
			got, err := c.play(m.did, m.ask)
			if want := pgtest.Query(t, c.does(pg.ConnAs("app"), m.did), m.ask); err != nil || got != want[0] {
				t.Errorf("%s: %s says %q, want %q (%v)", m.did, m.ask, got, want, err)
			}
		}
		for _, did := range ended {
			got, err := c.play(did, "select 'it goes on'")
			if e := (*pgconn.PgError)(nil); !errors.As(err, &e) || e.Code != "57P01" {
				t.Errorf("%s: %s (%v)", did, got, err)
			}
		}
		pgtest.Query(t, pg.Conn(), "alter role app reset all")
		for _, a := range altered {
			pgtest.Query(t, pg.Conn(), "drop table if exists changes; create table changes (a int4, b varchar(5)); insert into changes values (1, 'b')")
			err := c.outlives(a.statement, a.portal, func() { pgtest.Query(t, pg.Conn(), "alter table changes "+a.change) })
			if ends := err != nil && strings.Contains(err.Error(), "a table has changed"); ends != a.ends || err != nil && !ends {
				t.Errorf("%s, and then %s: %v", a.statement, a.change, err)
			}
		}
		c.tableIsGone(pg)
	})
}

// tableIsGone shows a known defect: a session ends for a statement that cannot be prepared again, although it never runs that one. Turn this
// round when it is mended.
func (c *changing) tableIsGone(pg *pgtest.Server) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	conn := c.login(ctx)
	defer conn.Close(ctx)
	if _, err := conn.Prepare(ctx, "kept", "select from changes", nil); err != nil {
		c.t.Fatal(err)
	}
	pgtest.Query(c.t, pg.Conn(), "drop table changes")
	c.change()
	_, err := conn.Exec(ctx, "select 1").ReadAll()
	if e := (*pgconn.PgError)(nil); !errors.As(err, &e) || e.Code != "57P01" || !strings.Contains(e.Message, `"changes" does not exist`) {
		c.t.Errorf("a session whose statement has lost its table does not end for that: %v", err)
	}
}

// changing is a lab whose primary changes again and again.
type changing struct {
	*lab
	epoch cluster.Epoch
}

func (c *changing) change() {
	c.t.Helper()
	c.epoch++
	n := []*node{c.a, c.b}[c.epoch%2]
	n.says(view.Service{Epoch: c.epoch, Writes: true})
	c.waitPrimary(cluster.NodeName(n.name))
}

// play has a client do something, and then ask something at the next primary.
func (c *changing) play(did, ask string) (string, error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	conn := c.login(ctx)
	defer conn.Close(ctx)
	c.does(conn, did)
	if _, err := conn.Prepare(ctx, "", ask, nil); err != nil {
		c.t.Fatal(err)
	}
	c.change()
	r := conn.ExecPrepared(ctx, "", nil, nil, nil).Read() // as lib/pq does: prepared in one step, and run in the next
	if r.Err != nil {
		return "", r.Err
	}
	return string(r.Rows[0][0]), nil
}

func (c *changing) login(ctx context.Context) *pgconn.PgConn {
	c.t.Helper()
	conn, err := pgconn.Connect(ctx, "postgres://app:secret@"+c.address+"/postgres?sslmode=disable")
	if err != nil {
		c.t.Fatal(err)
	}
	return conn
}

// outlives has a client prepare a statement with one parameter, and run it at the next primary. Something happens in between.
func (c *changing) outlives(statement string, portal bool, between func()) error {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	conn := c.login(ctx)
	defer conn.Close(ctx)
	run := func() error { return conn.ExecPrepared(ctx, "kept", [][]byte{[]byte("1")}, nil, nil).Read().Err }
	var err error
	if portal {
		conn.Frontend().Send(&pgproto3.Parse{Name: "kept", Query: statement})
		err = run()
	} else {
		_, err = conn.Prepare(ctx, "kept", statement, nil)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	between()
	c.change()
	return run()
}

// does has a client run statements, as most drivers do.
func (c *changing) does(conn *pgconn.PgConn, all string) *pgconn.PgConn {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	for sql := range strings.SplitSeq(all, "|") {
		var err error
		if strings.HasPrefix(sql, "copy") { // pgx sends the rows at once
			_, err = conn.CopyFrom(ctx, strings.NewReader(strings.Repeat("a row\n", 50000)), sql)
		} else {
			err = conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read().Err
		}
		if err != nil {
			c.t.Fatalf("%s: %v", sql, err)
		}
	}
	return conn
}
