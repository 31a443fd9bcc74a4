// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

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
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestKeptSessions: a gateway's client keeps its session across a primary change. A session that cannot be moved ends
// with an error that explains why.
func TestKeptSessions(t *testing.T) {
	needs.Declare(t, needs.Smoke)
	tc := harness.StartIdleCluster(t, harness.Options{Env: map[string]string{"POSTGRES_HOST_AUTH_METHOD": "md5"}})
	g, port := tc.StartGateway(), tc.Slot.GatewayPort()
	password, err := tc.Password()
	tc.Must(err)
	connect := func(user, more string) *pgx.Conn {
		t.Helper()
		c, err := pgx.Connect(tc.Ctx, fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres user=%s password=%s %s", port, user, password, more))
		tc.Must(err)
		t.Cleanup(func() { _ = c.Close(context.WithoutCancel(tc.Ctx)) })
		return c
	}
	do := func(c *pgx.Conn, sql string) {
		t.Helper()
		_, err := c.Exec(tc.Ctx, sql)
		tc.Must(err)
	}
	plain, secure := connect("postgres", "sslmode=disable"), connect("postgres", "sslmode=require")
	for _, sql := range []string{"create table kept (text text)", "set password_encryption = md5", "create role old login password '" + password + "'"} {
		do(plain, sql)
	}
	listens, busy, old := connect("postgres", ""), connect("postgres", ""), connect("old", "")
	do(listens, "listen news")
	do(secure, "set app.tenant = '5'")
	_, err = secure.Prepare(tc.Ctx, "shout", "select upper($1) || current_setting('app.tenant')")
	tc.Must(err)
	checkCancelRequest(tc, plain)
	checkClientPrograms(tc)

	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: fmt.Sprintf("postgresql://postgres:%s@127.0.0.1:%d/postgres", password, port)})
	tc.Must(err)
	do(plain, harness.BelieversTable)
	believers := harness.StartBelievers(tc.Ctx, plain.Config().ConnString(), 20*time.Millisecond)
	for _, f := range []harness.Fault{harness.KillInit, harness.SwitchOver} {
		watched := make(chan string, 1)
		go func() { watched <- psqlWatch(tc, f) }()
		do(busy, "begin")
		do(busy, "insert into kept values ('lost')")
		first := startBlockedStatement(tc, connect("postgres", ""), plain)
		tc.RunFault(f)
		if got, want := <-first, map[string]string{harness.KillInit.Name: "57P02"}[f.Name]; got != want {
			t.Errorf("%s: the first statement of a transaction gets %q, want %q", f.Name, got, want)
		}
		var output string
		tc.Must(secure.QueryRow(tc.Ctx, "shout", "a").Scan(&output))
		if output != "A5" {
			t.Errorf("%s: after it, the session reports %q", f.Name, output)
		}
		do(plain, "insert into kept values ('"+f.Name+"')")
		_, err := busy.Exec(tc.Ctx, "commit")
		if state, ok := errors.AsType[*pgconn.PgError](err); !ok || state.Code != "40001" {
			t.Errorf("%s: the COMMIT of a lost transaction reports %v", f.Name, err)
		}
		if bad := <-watched; bad != "" {
			t.Errorf("%s: %s", f.Name, bad)
		}
	}
	if answers := believers.StopAndVerify(tc); answers["08007"] > 0 || answers[harness.AnswerOK] == 0 {
		t.Errorf("commits were answered with %v", answers)
	}
	for name, c := range map[string]*pgx.Conn{"LISTEN": listens, "a login with md5": old} {
		if _, err := c.Exec(tc.Ctx, "select 1"); err == nil {
			t.Errorf("a session with %s goes on at another server", name)
		}
	}
	var rows int
	tc.Must(plain.QueryRow(tc.Ctx, "select count(*) from kept").Scan(&rows))
	if rows != 2 {
		t.Errorf("%d rows, want those of the kept session", rows)
	}
	if _, err := pgx.Connect(tc.Ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=nobody password=x dbname=postgres", port)); err == nil || !strings.Contains(err.Error(), "28P01") {
		t.Errorf("an unknown user gets %v", err)
	}
	tc.StopAndVerify()
	do(busy, "rollback")
	checkGatewayDrains(tc, g, busy, plain)
}

// startBlockedStatement opens a transaction whose first statement blocks on this primary but returns at once on
// another. The channel receives its SQLSTATE, which is empty if the gateway retried it.
func startBlockedStatement(tc *harness.Cluster, c, other *pgx.Conn) <-chan string {
	tc.T.Helper()
	var started string
	tc.Must(c.QueryRow(tc.Ctx, "select pg_postmaster_start_time()::text").Scan(&started))
	_, err := c.Exec(tc.Ctx, "begin")
	tc.Must(err)
	code := make(chan string, 1)
	go func() {
		_, err := c.Exec(tc.Ctx, "select pg_sleep(600) where pg_postmaster_start_time()::text = '"+started+"'")
		_, _ = c.Exec(tc.Ctx, "rollback")
		switch state, ok := errors.AsType[*pgconn.PgError](err); {
		case ok:
			code <- state.Code
		case err != nil:
			code <- err.Error()
		default:
			code <- ""
		}
	}()
	tc.Must(docker.Wait(tc.Ctx, "the statement to run", func(ctx context.Context) error {
		return other.QueryRow(ctx, "select from pg_stat_activity where wait_event = 'PgSleep' and query like 'select pg_sleep(600)%'").Scan()
	}))
	return code
}

// checkGatewayDrains stops a gateway as Docker does. An open transaction may finish, and other sessions end at once.
func checkGatewayDrains(tc *harness.Cluster, g docker.Container, busy, idle *pgx.Conn) {
	tc.T.Helper()
	do := func(sql string) {
		tc.T.Helper()
		_, err := busy.Exec(tc.Ctx, sql)
		tc.Must(err)
	}
	do("begin")
	done := make(chan error, 1)
	go func() {
		code, err := g.Stop(tc.Ctx, 10*time.Second)
		if err == nil && code != 0 {
			err = fmt.Errorf("code %d", code)
		}
		done <- err
	}()
	tc.Must(docker.Wait(tc.Ctx, "the session without a transaction to end", func(ctx context.Context) error {
		if idle.Ping(ctx) == nil {
			return errors.New("it goes on")
		}
		return nil
	}))
	do("insert into kept values ('while the gateway stops')")
	do("commit")
	if err := <-done; err != nil {
		tc.T.Errorf("the gateway ends with %v", err)
	}
}

// psqlWatch runs psql's \watch through a switchover, and returns what went wrong. It skips kills, which may interrupt
// the statement.
func psqlWatch(tc *harness.Cluster, f harness.Fault) string {
	if f.Name != harness.SwitchOver.Name {
		return ""
	}
	out, err := tc.Exec(tc.Ctx, "pg2", `echo 'select 7 \watch i=0.1 c=60' | PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtq 'host=db user=postgres' 2>&1`)
	if n := strings.Count(out, "7"); n != 60 || err != nil {
		return fmt.Sprintf("psql has watched %d of 60 times (%v)", n, err)
	}
	return ""
}
