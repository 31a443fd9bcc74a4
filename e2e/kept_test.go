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

// TestKeptSessions: a client of a gateway keeps its session when the primary changes. What cannot go on elsewhere ends with
// an error that says so.
func TestKeptSessions(t *testing.T) {
	w := quietWorld(t, setup{project: "pgq-kept", port: 25551, env: map[string]string{"POSTGRES_HOST_AUTH_METHOD": "md5"}})
	g := w.front(25559)
	password, err := w.Password()
	w.must(err)
	connect := func(user, more string) *pgx.Conn {
		t.Helper()
		c, err := pgx.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=25559 dbname=postgres user=%s password=%s %s", user, password, more))
		w.must(err)
		t.Cleanup(func() { _ = c.Close(context.WithoutCancel(w.ctx)) })
		return c
	}
	do := func(c *pgx.Conn, sql string) {
		t.Helper()
		_, err := c.Exec(w.ctx, sql)
		w.must(err)
	}
	plain, secure := connect("postgres", "sslmode=disable"), connect("postgres", "sslmode=require")
	for _, sql := range []string{"create table kept (text text)", "set password_encryption = md5", "create role old login password '" + password + "'"} {
		do(plain, sql)
	}
	listens, busy, old := connect("postgres", ""), connect("postgres", ""), connect("old", "")
	do(listens, "listen news")
	do(secure, "set app.tenant = '5'")
	_, err = secure.Prepare(w.ctx, "shout", "select upper($1) || current_setting('app.tenant')")
	w.must(err)
	w.cancels(plain)
	w.clients()

	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: "postgresql://postgres:" + password + "@127.0.0.1:25559/postgres"})
	w.must(err)
	for _, f := range []fault{killInit, switchOver} {
		watched := make(chan string, 1)
		go func() { watched <- w.watch(f) }()
		do(busy, "begin")
		do(busy, "insert into kept values ('lost')")
		first := w.firstStatement(connect("postgres", ""), plain)
		w.hurt(f)
		if got, want := <-first, map[string]string{killInit.name: "57P02"}[f.name]; got != want {
			t.Errorf("%s: the first statement of a transaction gets %q, want %q", f.name, got, want)
		}
		var said string
		w.must(secure.QueryRow(w.ctx, "shout", "a").Scan(&said))
		if said != "A5" {
			t.Errorf("%s: after it, the session says %q", f.name, said)
		}
		do(plain, "insert into kept values ('"+f.name+"')")
		_, err := busy.Exec(w.ctx, "commit")
		if state := new(pgconn.PgError); !errors.As(err, &state) || state.Code != "40001" {
			t.Errorf("%s: the COMMIT of a lost transaction says %v", f.name, err)
		}
		if bad := <-watched; bad != "" {
			t.Errorf("%s: %s", f.name, bad)
		}
	}
	for name, c := range map[string]*pgx.Conn{"LISTEN": listens, "a login with md5": old} {
		if _, err := c.Exec(w.ctx, "select 1"); err == nil {
			t.Errorf("a session with %s goes on at another server", name)
		}
	}
	var rows int
	w.must(plain.QueryRow(w.ctx, "select count(*) from kept").Scan(&rows))
	if rows != 2 {
		t.Errorf("%d rows, want those of the kept session", rows)
	}
	if _, err := pgx.Connect(w.ctx, "host=127.0.0.1 port=25559 user=nobody password=x dbname=postgres"); err == nil || !strings.Contains(err.Error(), "28P01") {
		t.Errorf("a stranger gets %v", err)
	}
	w.finish()
	do(busy, "rollback")
	w.stopsAfter(g, busy, plain)
}

// firstStatement begins a transaction with a statement that runs until this primary ends, and is done at once on another. It returns when that
// runs. The channel gets its SQLSTATE, which is empty if the gateway has repeated it.
func (w *world) firstStatement(c, other *pgx.Conn) <-chan string {
	w.t.Helper()
	var started string
	w.must(c.QueryRow(w.ctx, "select pg_postmaster_start_time()::text").Scan(&started))
	_, err := c.Exec(w.ctx, "begin")
	w.must(err)
	code := make(chan string, 1)
	go func() {
		_, err := c.Exec(w.ctx, "select pg_sleep(600) where pg_postmaster_start_time()::text = '"+started+"'")
		_, _ = c.Exec(w.ctx, "rollback")
		switch state, ok := errors.AsType[*pgconn.PgError](err); {
		case ok:
			code <- state.Code
		case err != nil:
			code <- err.Error()
		default:
			code <- ""
		}
	}()
	w.must(docker.Wait(w.ctx, "the statement to run", func(ctx context.Context) error {
		return other.QueryRow(ctx, "select from pg_stat_activity where wait_event = 'PgSleep' and query like 'select pg_sleep(600)%'").Scan()
	}))
	return code
}

// stopsAfter stops a gateway as Docker does, and shows that an open transaction goes on to its end. Other sessions end at once.
func (w *world) stopsAfter(g docker.Container, busy, idle *pgx.Conn) {
	w.t.Helper()
	do := func(sql string) {
		w.t.Helper()
		_, err := busy.Exec(w.ctx, sql)
		w.must(err)
	}
	do("begin")
	done := make(chan error, 1)
	go func() {
		code, err := g.Stop(w.ctx, 10*time.Second)
		if err == nil && code != 0 {
			err = fmt.Errorf("code %d", code)
		}
		done <- err
	}()
	w.must(docker.Wait(w.ctx, "the session without a transaction to end", func(ctx context.Context) error {
		if idle.Ping(ctx) == nil {
			return errors.New("it goes on")
		}
		return nil
	}))
	do("insert into kept values ('while the gateway stops')")
	do("commit")
	if err := <-done; err != nil {
		w.t.Errorf("the gateway ends with %v", err)
	}
}

// watch has psql repeat a statement through a planned change. It returns what is wrong. A kill may be in the middle of the statement.
func (w *world) watch(f fault) string {
	if f.name != switchOver.name {
		return ""
	}
	out, err := w.exec(w.ctx, "pg2", `echo 'select 7 \watch i=0.1 c=60' | PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtq 'host=db user=postgres' 2>&1`)
	if n := strings.Count(out, "7"); n != 60 || err != nil {
		return fmt.Sprintf("psql has watched %d of 60 times (%v)", n, err)
	}
	return ""
}

// front starts a gateway, which has the name db among the nodes, and a port on this machine.
func (w *world) front(port int) docker.Container {
	w.t.Helper()
	g := start(w.t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: []string{"PGQUORUM_PEERS=" + strings.Join(w.Nodes(), ","), "PGQUORUM_GATEWAY_KEY=" + w.gatewayKey()},
		Flags: []string{"--network", w.Project() + "_default", "--network-alias", "db", "--tmpfs", "/var/lib/postgresql", "-p", fmt.Sprintf("127.0.0.1:%d:5432", port)},
	})
	w.must(docker.Wait(deadline(w.t, 30*time.Second), "the gateway to be ready", func(ctx context.Context) error { return ready(ctx, g) }))
	return g
}
