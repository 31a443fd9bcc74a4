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

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// resumableSessions are sessions that can be resumed, each with a query that shows whether its state survived.
var resumableSessions = []struct{ did, ask string }{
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

// pinnedSessions are sessions with state that no other server has.
var pinnedSessions = []string{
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

// TestContractState: whatever a client did, after a failover its session is either unchanged or ended.
func TestContractState(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		pg := lab.Init("a", "fsync=off\n")
		if err := os.WriteFile(filepath.Join(pg.Data, "pg_hba.conf"), []byte("local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		pg.Start()
		l := newSessionLab(t, testTimeout, nil, nil)
		stored, err := l.a.server.Login(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		pgtest.Query(t, pg.Conn(), "create role app login superuser password '"+stored.Verifier+"'; create table rows (a text)")
		l.a.port, l.b.port = pg.Port, pg.Port // what is committed is there at once
		c := &failoverLab{lab: l, epoch: 1}
		c.failover()
		for _, m := range resumableSessions {
			got, err := c.play(m.did, m.ask)
			if want := pgtest.Query(t, c.execAll(pg.ConnAs("app"), m.did), m.ask); err != nil || got != want[0] {
				t.Errorf("%s: %s says %q, want %q (%v)", m.did, m.ask, got, want, err)
			}
		}
		for _, did := range pinnedSessions {
			got, err := c.play(did, "select 'it goes on'")
			if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "57P01" {
				t.Errorf("%s: %s (%v)", did, got, err)
			}
		}
	})
}

// failoverLab is a lab with repeated failovers.
type failoverLab struct {
	*lab
	epoch cluster.Epoch
}

func (c *failoverLab) failover() {
	c.t.Helper()
	c.epoch++
	c.promote(c.primary(), c.epoch)
}

// primary differs in each epoch, the first included, so that its name tells when the gateway knows of a failover.
func (c *failoverLab) primary() *fakeNode { return []*fakeNode{c.b, c.a}[c.epoch%2] }

// play runs statements, fails over, and then runs a query.
func (c *failoverLab) play(did, ask string) (string, error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
	defer cancel()
	conn := c.login(ctx)
	defer conn.Close(ctx)
	c.execAll(conn, did)
	if _, err := conn.Prepare(ctx, "", ask, nil); err != nil {
		c.t.Fatal(err)
	}
	c.failover()
	r := conn.ExecPrepared(ctx, "", nil, nil, nil).Read() // as lib/pq does: prepared in one step, and run in the next
	if r.Err != nil {
		return "", r.Err
	}
	return string(r.Rows[0][0]), nil
}

func (c *failoverLab) login(ctx context.Context) *pgconn.PgConn {
	c.t.Helper()
	conn, err := pgconn.Connect(ctx, "postgres://app:secret@"+c.address+"/postgres?sslmode=disable")
	if err != nil {
		c.t.Fatal(err)
	}
	return conn
}

// execAll runs statements as most drivers do.
func (c *failoverLab) execAll(conn *pgconn.PgConn, all string) *pgconn.PgConn {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
	defer cancel()
	for sql := range strings.SplitSeq(all, "|") {
		var err error
		if strings.HasPrefix(sql, "copy") { // pgx sends the rows at once
			_, err = conn.CopyFrom(ctx, strings.NewReader(strings.Repeat("a row\n", 50000)), sql)
		} else if simple, ok := strings.CutPrefix(sql, "simple: "); ok {
			err = conn.Exec(ctx, simple).Close()
		} else {
			err = conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read().Err
		}
		if err != nil {
			c.t.Fatalf("%s: %v", sql, err)
		}
	}
	return conn
}
