// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// pooled is a cluster and its gateway, for clients of the role app.
type pooled struct {
	*harness.Cluster
	gateway      docker.Container
	password, ip string
}

func startPooled(t *testing.T, env map[string]string, args ...string) pooled {
	tc := harness.StartIdleCluster(t, harness.Options{Env: env, Args: append([]string{"-c", "max_connections=30"}, args...)})
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.Must(tc.WaitGateway(tc.Ctx))
	p := pooled{Cluster: tc, gateway: tc.ContainerOf(stack.Gateway)}
	var err error
	p.password, err = tc.Password()
	tc.Must(err)
	p.ip, err = p.gateway.IP(tc.Ctx)
	tc.Must(err)
	tc.MustSQL(tc.PrimaryNode(), "create role app login password '"+p.password+"'; create table rows (i int); grant all on rows to public")
	for _, n := range tc.Nodes() {
		p.await(n, "select count(*) from rows", "0")
	}
	return p
}

func (p pooled) connect(options string) *pgx.Conn {
	p.T.Helper()
	c, err := pgx.Connect(p.Ctx, fmt.Sprintf("host=%s user=app dbname=postgres password=%s sslmode=require %s", p.ip, p.password, options))
	p.Must(err)
	p.T.Cleanup(func() { _ = c.Close(context.WithoutCancel(p.Ctx)) })
	return c
}

func (p pooled) do(c *pgx.Conn, sql string) {
	p.T.Helper()
	_, err := c.Exec(p.Ctx, sql)
	p.Must(err)
}

func (p pooled) ask(c *pgx.Conn, sql string) (answer string) {
	p.T.Helper()
	p.Must(c.QueryRow(p.Ctx, sql).Scan(&answer))
	return answer
}

func (p pooled) await(node, sql, want string) {
	p.T.Helper()
	p.Eventually(sql+" to return "+want, func(ctx context.Context) error {
		got, err := p.SQL(ctx, node, sql)
		if err == nil && got != want {
			err = fmt.Errorf("%s returns %s", node, got)
		}
		return err
	})
}

const (
	appBackends = " from pg_stat_activity where usename = 'app' and application_name <> 'pgquorum_gateway'"
	insertRow   = "insert into rows values (1) returning pg_backend_pid()::text"
)

// heldSwitchover is a switchover that waits for the open transaction of admin.
type heldSwitchover struct {
	pooled
	old, target string
	admin       *pgx.Conn
	spares      []string // PIDs of app at the target
	done        chan error
}

func (p pooled) holdSwitchover() heldSwitchover {
	p.T.Helper()
	old := p.AwaitRedundancy().Primary
	h := heldSwitchover{pooled: p, old: old, target: p.OtherNode(old), admin: p.connect("user=postgres"), done: make(chan error, 1)}
	p.do(h.admin, "begin; insert into rows values (0)")
	go func() {
		_, err := p.Exec(p.Ctx, old, "pgquorum switchover --drain 2m "+h.target)
		h.done <- err
	}()
	p.Eventually("the gateway to hold its clients", func(ctx context.Context) error {
		if res, err := p.gateway.Exec(ctx, "pgquorum", "health", "--ready"); err != nil || res.Code == 0 {
			return cmp.Or(err, errors.New("it routes them"))
		}
		return nil
	})
	h.spares = strings.Fields(p.MustSQL(h.target, "select coalesce(string_agg(pid::text, ' '), '')"+appBackends))
	return h
}

func (h heldSwitchover) finish() {
	h.T.Helper()
	h.do(h.admin, "commit")
	h.Must(errors.Join(h.admin.Close(h.Ctx), <-h.done))
}

// expect checks how many spares were opened, and how many of the sessions go on in one.
func (h heldSwitchover) expect(opened, used int, sessions ...*pgx.Conn) {
	h.T.Helper()
	n := 0
	for _, c := range sessions {
		if slices.Contains(h.spares, h.ask(c, insertRow)) {
			n++
		}
	}
	if len(h.spares) != opened || n != used {
		h.T.Errorf("%d spares, of which %d are used; want %d and %d", len(h.spares), n, opened, used)
	}
}

// TestSpares: sessions log in at a switchover's target beforehand, and nothing but the speed tells (PROTOCOL 16.28).
func TestSpares(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	p := startPooled(t, map[string]string{"PGQUORUM_GATEWAY_HBA": "on"})
	a, b := p.connect(""), p.connect("sslmode=disable")
	for _, check := range []func(pooled, *pgx.Conn, *pgx.Conn){
		checkSparesAreUsed, checkChangedRole, checkLoginTrigger, checkFullTarget, checkCalledOff, checkKillWhileHeld,
	} {
		check(p, a, b)
	}
}

// checkSparesAreUsed has a session that changes after its spare's login, one whose spare dies, and one without a gateway.
func checkSparesAreUsed(p pooled, a, b *pgx.Conn) {
	p.ask(a, insertRow)
	p.do(a, "set work_mem = '5MB'")
	p.do(a, "begin")
	h := p.holdSwitchover()
	ip, err := p.ContainerOf(h.target).IP(p.Ctx)
	p.Must(err)
	direct := p.connect("user=postgres host=" + ip)
	p.do(direct, "select pg_terminate_backend(pid)"+appBackends+" and pid in (select pid from pg_stat_ssl where not ssl)")
	p.do(a, "reset work_mem; set app.tenant = '7'")
	p.do(a, "commit")
	h.finish()
	h.expect(2, 1, a, b)
	got := p.ask(a, "select concat_ws(' ', current_setting('work_mem'), current_setting('app.tenant'), current_setting('synchronous_standby_names'))")
	if want := p.MustSQL(h.target, "show work_mem") + " 7 " + p.MustSQL(h.target, "show synchronous_standby_names"); got != want || a.PgConn().ParameterStatus("in_hot_standby") != "off" {
		p.T.Errorf("the session has %q, want %q, and in_hot_standby %s", got, want, a.PgConn().ParameterStatus("in_hot_standby"))
	}
	if direct.Ping(p.Ctx) == nil {
		p.T.Error("a session that nobody has vouched for survives the promotion")
	}
}

func checkChangedRole(p pooled, a, b *pgx.Conn) {
	p.MustSQL(p.PrimaryNode(), "create role fired login password '"+p.password+"'")
	fired := p.connect("user=fired")
	h := p.holdSwitchover()
	p.await(h.target, "select count(*) from pg_stat_activity where usename = 'fired'", "1")
	p.do(h.admin, "alter role fired nologin")
	h.finish()
	if err := fired.Ping(p.Ctx); err == nil || !strings.Contains(err.Error(), "not permitted to log in") {
		p.T.Errorf("a role that may no longer log in gets %v", err)
	}
	h.expect(2, 0, a, b)
}

func checkLoginTrigger(p pooled, a, b *pgx.Conn) {
	p.MustSQL(p.PrimaryNode(), `create function audit() returns event_trigger language plpgsql as
		'begin if not pg_is_in_recovery() and session_user = ''app'' and current_setting(''application_name'') <> ''pgquorum_gateway''
		then insert into public.rows values (2); end if; end';
		create event trigger audit on login execute function audit()`)
	h := p.holdSwitchover()
	h.finish()
	h.expect(0, 0, a, b)
	p.await(h.target, "select count(*) from rows where i = 2", "2")
	p.MustSQL(h.target, "drop function audit cascade")
}

// checkFullTarget has more sessions than the target has room for, beside its own clients.
func checkFullTarget(p pooled, a, b *pgx.Conn) {
	ip, err := p.ContainerOf(p.OtherNode(p.AwaitRedundancy().Primary)).IP(p.Ctx)
	p.Must(err)
	all := []*pgx.Conn{a, b}
	for range 12 {
		p.connect("user=postgres host=" + ip)
		all = append(all, p.connect(""))
	}
	h := p.holdSwitchover()
	p.connect("host=" + ip)
	h.finish()
	if h.expect(len(h.spares), len(h.spares), all...); len(h.spares) == 0 || len(h.spares) == len(all) {
		p.T.Errorf("%d of %d sessions had a spare", len(h.spares), len(all))
	}
	for _, c := range all[2:] {
		p.Must(c.Close(p.Ctx))
	}
}

// checkCalledOff lets the target fall behind while clients wait.
func checkCalledOff(p pooled, a, _ *pgx.Conn) {
	before := p.ask(a, insertRow)
	h := p.holdSwitchover()
	p.MustSQL(h.target, "select pg_wal_replay_pause()")
	p.MustSQL(h.old, "select pg_logical_emit_message(true, 'x', repeat('x', 20000000))")
	if err := <-h.done; err == nil || len(h.spares) != 2 {
		p.T.Fatalf("the switchover ends with %v, after %d spares", err, len(h.spares))
	}
	p.await(h.target, "select count(*)"+appBackends, "0")
	p.do(h.admin, "commit")
	if now := p.ask(a, insertRow); now != before {
		p.T.Errorf("the session has moved from backend %s to %s", before, now)
	}
	p.MustSQL(h.target, "select pg_wal_replay_resume()")
}

func checkKillWhileHeld(p pooled, a, b *pgx.Conn) {
	h := p.holdSwitchover()
	used := 0
	if p.KillAndAwaitFailover(h.old) == h.target {
		used = 2
	}
	<-h.done
	p.ask(a, insertRow)
	p.ask(b, insertRow)
	p.await(h.target, "select count(*)"+appBackends, strconv.Itoa(used))
	_, err := h.admin.Exec(p.Ctx, "commit")
	if state, ok := errors.AsType[*pgconn.PgError](err); !ok || state.Code != "40001" {
		p.T.Errorf("the COMMIT of the lost transaction gets %v", err)
	}
}
