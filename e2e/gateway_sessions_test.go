// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// TestKeptSessions: a gateway's client keeps its session across a primary change. A session that cannot be moved ends
// with an error that explains why.
func TestKeptSessions(t *testing.T) {
	tc := startIdleCluster(t, clusterOptions{project: "pgq-kept", port: 25551, env: map[string]string{"POSTGRES_HOST_AUTH_METHOD": "md5"}})
	g := tc.startGateway(25559)
	password, err := tc.Password()
	tc.must(err)
	connect := func(user, more string) *pgx.Conn {
		t.Helper()
		c, err := pgx.Connect(tc.ctx, fmt.Sprintf("host=127.0.0.1 port=25559 dbname=postgres user=%s password=%s %s", user, password, more))
		tc.must(err)
		t.Cleanup(func() { _ = c.Close(context.WithoutCancel(tc.ctx)) })
		return c
	}
	do := func(c *pgx.Conn, sql string) {
		t.Helper()
		_, err := c.Exec(tc.ctx, sql)
		tc.must(err)
	}
	plain, secure := connect("postgres", "sslmode=disable"), connect("postgres", "sslmode=require")
	for _, sql := range []string{"create table kept (text text)", "set password_encryption = md5", "create role old login password '" + password + "'"} {
		do(plain, sql)
	}
	listens, busy, old := connect("postgres", ""), connect("postgres", ""), connect("old", "")
	do(listens, "listen news")
	do(secure, "set app.tenant = '5'")
	_, err = secure.Prepare(tc.ctx, "shout", "select upper($1) || current_setting('app.tenant')")
	tc.must(err)
	tc.checkCancelRequest(plain)
	tc.checkClientPrograms()

	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: "postgresql://postgres:" + password + "@127.0.0.1:25559/postgres"})
	tc.must(err)
	for _, f := range []fault{killInit, switchOver} {
		watched := make(chan string, 1)
		go func() { watched <- tc.psqlWatch(f) }()
		do(busy, "begin")
		do(busy, "insert into kept values ('lost')")
		first := tc.startBlockedStatement(connect("postgres", ""), plain)
		tc.runFault(f)
		if got, want := <-first, map[string]string{killInit.name: "57P02"}[f.name]; got != want {
			t.Errorf("%s: the first statement of a transaction gets %q, want %q", f.name, got, want)
		}
		var output string
		tc.must(secure.QueryRow(tc.ctx, "shout", "a").Scan(&output))
		if output != "A5" {
			t.Errorf("%s: after it, the session reports %q", f.name, output)
		}
		do(plain, "insert into kept values ('"+f.name+"')")
		_, err := busy.Exec(tc.ctx, "commit")
		if state := new(pgconn.PgError); !errors.As(err, &state) || state.Code != "40001" {
			t.Errorf("%s: the COMMIT of a lost transaction reports %v", f.name, err)
		}
		if bad := <-watched; bad != "" {
			t.Errorf("%s: %s", f.name, bad)
		}
	}
	for name, c := range map[string]*pgx.Conn{"LISTEN": listens, "a login with md5": old} {
		if _, err := c.Exec(tc.ctx, "select 1"); err == nil {
			t.Errorf("a session with %s goes on at another server", name)
		}
	}
	var rows int
	tc.must(plain.QueryRow(tc.ctx, "select count(*) from kept").Scan(&rows))
	if rows != 2 {
		t.Errorf("%d rows, want those of the kept session", rows)
	}
	if _, err := pgx.Connect(tc.ctx, "host=127.0.0.1 port=25559 user=nobody password=x dbname=postgres"); err == nil || !strings.Contains(err.Error(), "28P01") {
		t.Errorf("an unknown user gets %v", err)
	}
	tc.stopAndVerify()
	do(busy, "rollback")
	tc.checkGatewayDrains(g, busy, plain)
}

// startBlockedStatement opens a transaction whose first statement blocks on this primary but returns at once on
// another. The channel receives its SQLSTATE, which is empty if the gateway retried it.
func (tc *testCluster) startBlockedStatement(c, other *pgx.Conn) <-chan string {
	tc.t.Helper()
	var started string
	tc.must(c.QueryRow(tc.ctx, "select pg_postmaster_start_time()::text").Scan(&started))
	_, err := c.Exec(tc.ctx, "begin")
	tc.must(err)
	code := make(chan string, 1)
	go func() {
		_, err := c.Exec(tc.ctx, "select pg_sleep(600) where pg_postmaster_start_time()::text = '"+started+"'")
		_, _ = c.Exec(tc.ctx, "rollback")
		switch state, ok := errors.AsType[*pgconn.PgError](err); {
		case ok:
			code <- state.Code
		case err != nil:
			code <- err.Error()
		default:
			code <- ""
		}
	}()
	tc.must(docker.Wait(tc.ctx, "the statement to run", func(ctx context.Context) error {
		return other.QueryRow(ctx, "select from pg_stat_activity where wait_event = 'PgSleep' and query like 'select pg_sleep(600)%'").Scan()
	}))
	return code
}

// checkGatewayDrains stops a gateway as Docker does. An open transaction may finish, and other sessions end at once.
func (tc *testCluster) checkGatewayDrains(g docker.Container, busy, idle *pgx.Conn) {
	tc.t.Helper()
	do := func(sql string) {
		tc.t.Helper()
		_, err := busy.Exec(tc.ctx, sql)
		tc.must(err)
	}
	do("begin")
	done := make(chan error, 1)
	go func() {
		code, err := g.Stop(tc.ctx, 10*time.Second)
		if err == nil && code != 0 {
			err = fmt.Errorf("code %d", code)
		}
		done <- err
	}()
	tc.must(docker.Wait(tc.ctx, "the session without a transaction to end", func(ctx context.Context) error {
		if idle.Ping(ctx) == nil {
			return errors.New("it goes on")
		}
		return nil
	}))
	do("insert into kept values ('while the gateway stops')")
	do("commit")
	if err := <-done; err != nil {
		tc.t.Errorf("the gateway ends with %v", err)
	}
}

// psqlWatch runs psql's \watch through a switchover, and returns what went wrong. It skips kills, which may interrupt
// the statement.
func (tc *testCluster) psqlWatch(f fault) string {
	if f.name != switchOver.name {
		return ""
	}
	out, err := tc.exec(tc.ctx, "pg2", `echo 'select 7 \watch i=0.1 c=60' | PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtq 'host=db user=postgres' 2>&1`)
	if n := strings.Count(out, "7"); n != 60 || err != nil {
		return fmt.Sprintf("psql has watched %d of 60 times (%v)", n, err)
	}
	return ""
}
