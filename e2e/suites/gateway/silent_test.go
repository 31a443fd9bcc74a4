// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSilentPrimary: statements that are sent after the primary's machine has gone run again, or get 40001. One that was running
// there gets 57P02 (PROTOCOL 16.17.a). That holds with and without TLS, and in a tunnel.
func TestSilentPrimary(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{Env: map[string]string{"PGQUORUM_TUNNEL": "on", "PGQUORUM_ADMIT": "0.0.0.0/0"}})
	direct, err := tc.StartGateway().IP(tc.Ctx)
	tc.Must(err)
	password, err := tc.Password()
	tc.Must(err)
	var statements []silentStatement
	var running []<-chan string
	var observer *pgx.Conn
	var writers []*pgx.Conn
	for path, address := range map[string]string{"direct": direct, "tunnel": startTunnelGateway(tc)} {
		for _, sslmode := range []string{"disable", "require"} {
			connect := func(first ...string) *pgx.Conn {
				c, err := pgx.Connect(tc.Ctx, fmt.Sprintf("host=%s user=postgres password=%s sslmode=%s", address, password, sslmode))
				tc.Must(err)
				t.Cleanup(func() { _ = c.Close(context.WithoutCancel(tc.Ctx)) })
				for _, sql := range first {
					_, err := c.Exec(tc.Ctx, sql)
					tc.Must(err)
				}
				return c
			}
			observer = connect("create table if not exists silent (n int)")
			var tunnelled bool
			tc.Must(observer.QueryRow(tc.Ctx, "select inet_client_addr() << '127.74.0.0/16'").Scan(&tunnelled))
			tc.Must(harness.ErrorIf(tunnelled != (path == "tunnel"), "the path is not "+path))
			name := path + ", sslmode=" + sslmode
			statements = append(statements,
				silentStatement{name, connect(), "select count(*) from silent", ""},
				silentStatement{name, connect("begin"), "insert into silent values (1)", ""},
				silentStatement{name, connect("begin", "insert into silent values (2)"), "insert into silent values (3)", "40001"})
			writers = append(writers, connect("insert into silent values (0)"))
			running = append(running, startBlockedStatement(tc, connect(), observer))
		}
	}
	tc.Must(docker.Wait(tc.Ctx, "the statements to have run for longer than an acknowledgement is delayed", func(ctx context.Context) error {
		const sleeping = "select from pg_stat_activity where wait_event = 'PgSleep' and now() - query_start > '1 s' having count(*) = $1"
		return observer.QueryRow(ctx, sleeping, len(running)).Scan()
	}))

	tc.Must(tc.ContainerOf(tc.PrimaryNode()).Disconnect(tc.Ctx))
	// The gateways forward until their links time out, a second later at the earliest.
	var sent sync.WaitGroup
	for _, s := range statements {
		sent.Go(func() {
			if _, err := s.conn.Exec(tc.Ctx, s.sql); (err != nil) != (s.want != "") || stateOf(err) != s.want {
				t.Errorf("%s: %q gets %v, want %q", s.path, s.sql, err, s.want)
			}
		})
	}
	var committed atomic.Int64
	for _, c := range writers {
		sent.Go(func() { // if a survey is due, the write waits behind that, and goes only to the next primary
			_, err := c.Exec(tc.Ctx, "insert into silent values (0)")
			if err == nil {
				committed.Add(1)
			} else if stateOf(err) != "40001" {
				t.Errorf("an autocommit write gets %v", err)
			}
		})
	}
	sent.Wait()
	for _, code := range running {
		if got := <-code; got != "57P02" {
			t.Errorf("a statement that was running gets %q", got)
		}
	}
	var rows int
	tc.Must(observer.QueryRow(tc.Ctx, "select count(*) from silent").Scan(&rows))
	if want := len(writers) + int(committed.Load()); rows != want {
		t.Errorf("the table has %d rows, but %d were acknowledged", rows, want)
	}
}

// silentStatement is sent after the fault, and must get the SQLSTATE want.
type silentStatement struct {
	path      string
	conn      *pgx.Conn
	sql, want string
}

// startTunnelGateway returns the address of a gateway that the nodes take for one of another machine. They do so with the address
// of a router, so they get a route over the container in whose network the gateway then starts.
func startTunnelGateway(tc *harness.Cluster) string {
	router := harness.StartContainer(tc.T, docker.Options{Args: []string{"infinity"}, Flags: []string{"--network", tc.Project() + "_default", "--entrypoint", "sleep"}})
	address, err := router.IP(tc.Ctx)
	tc.Must(err)
	for _, node := range tc.Nodes() {
		pid, err := tc.ContainerOf(node).Init()
		tc.Must(err)
		_, err = docker.Run(tc.Ctx, nil, "nsenter", "-n", "-t", strconv.Itoa(pid), "ip", "route", "add", "192.0.2.0/24", "via", address)
		tc.Must(err)
	}
	g := harness.StartContainer(tc.T, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: []string{"PGQUORUM_PEERS=" + strings.Join(tc.Nodes(), ","), "PGQUORUM_GATEWAY_KEY=" + tc.GatewayKey()},
		Flags: []string{"--network", "container:" + router.ID, "--tmpfs", "/var/lib/postgresql"},
	})
	tc.Must(docker.Wait(tc.Ctx, "the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, g) }))
	return address
}
