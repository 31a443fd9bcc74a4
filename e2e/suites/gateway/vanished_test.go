// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestVanishedClient: Postgres' timeouts end the sessions of a silent machine on all ports of a gateway. A client that has
// turned them off may still pause in a large result (PROTOCOL 16.34).
func TestVanishedClient(t *testing.T) {
	needs.Declare(t, needs.Long)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, network := harness.Deadline(t, 2*harness.HangTimeout), harness.NewNetwork(t)
	node := harness.StartOneNodeCluster(t, "--network", network, "--network-alias", "pg1", "-e", "PGQUORUM_GATEWAY_KEY="+harness.AnotherSecret)
	address, err := harness.StartGatewayIn(t, network, "pg1", harness.AnotherSecret).IP(ctx)
	must(err)
	machine := harness.StartContainer(t, docker.Options{Args: []string{"infinity"}, Flags: []string{"--network", network, "--entrypoint", "sleep"}})
	state, err := machine.State(ctx)
	must(err)

	connect := func(port int, options string, dial pgconn.DialFunc) *pgconn.PgConn {
		conf, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d user=postgres password='%s' %s", address, port, harness.Password, options))
		must(err)
		conf.DialFunc = dial
		conn, err := pgconn.ConnectConfig(ctx, conf)
		must(err)
		t.Cleanup(func() { _ = conn.Conn().Close() })
		return conn
	}
	fromMachine := func(ctx context.Context, network, address string) (net.Conn, error) {
		return docker.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", state.Pid), network, address)
	}
	awaitSessions := func(ctx context.Context, condition, want string) {
		t.Helper()
		must(docker.Wait(ctx, want+" sessions with "+condition, func(context.Context) error {
			got := harness.QueryWithRetry(t, node, "select count(*)::text from pg_stat_activity where "+condition)
			if got != want {
				return fmt.Errorf("there are %s", got)
			}
			return nil
		}))
	}

	// On each port one session is idle, and one gets its answer when the machine has gone. Both began before the settings changed.
	holder := connect(5432, "", new(net.Dialer).DialContext)
	must(holder.Exec(ctx, "select pg_advisory_lock(1)").Close())
	for port := 5432; port <= 5434; port++ {
		must(connect(port, "application_name=vanishes", fromMachine).Exec(ctx, "begin").Close())
		connect(port, "application_name=vanishes", fromMachine).Exec(ctx, "begin; select pg_advisory_xact_lock_shared(1)")
	}
	awaitSessions(ctx, "application_name = 'vanishes' and wait_event = 'advisory'", "3")
	changed, err := node.Exec(ctx, "pgquorum", "config", "set", "tcp_keepalives_idle=2", "tcp_keepalives_interval=1", "tcp_user_timeout=8s")
	if err != nil || changed.Code != 0 {
		t.Fatalf("change the settings: %s, %v", changed.Stderr, err)
	}
	const largeResult = "select repeat('x', 100000) from generate_series(1, 1000)"
	paused := map[int]*pgconn.MultiResultReader{}
	for _, port := range []int{5432, 5434} {
		paused[port] = connect(port, "application_name=pauses tcp_user_timeout=0", new(net.Dialer).DialContext).Exec(ctx, largeResult)
	}
	awaitSessions(ctx, "application_name = 'pauses' and wait_event = 'ClientWrite' and now() - query_start > '5 s'", "2")

	must(machine.Disconnect(ctx))
	vanishedAt := time.Now()
	must(holder.Exec(ctx, "select pg_advisory_unlock(1)").Close())
	awaitSessions(harness.Deadline(t, 45*time.Second), "application_name = 'vanishes'", "0") // the gateway's own keepalives take 60 s
	t.Logf("the sessions have ended after %v", time.Since(vanishedAt))

	awaitSessions(ctx, "application_name = 'pauses' and now() - query_start > '25 s'", "2")
	for port, result := range paused {
		err := result.Close()
		if err != nil {
			t.Errorf("the reader that has paused on port %d: %v", port, err)
		}
	}
}
