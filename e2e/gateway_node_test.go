// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// queryViaNodeGateway runs a statement from one node's container through another node's gateway.
func (tc *testCluster) queryViaNodeGateway(ctx context.Context, from, node, port, statement string) (string, error) {
	tc.t.Helper()
	secret, err := tc.Password()
	tc.must(err)
	return tc.exec(ctx, from, fmt.Sprintf("PGPASSWORD=%s psql -XAtqw -v ON_ERROR_STOP=1 'host=%s port=%s user=postgres connect_timeout=20' -c %q", secret, node, port, statement))
}

// gatewayPID is the process of a node's gateway, in its container.
func (tc *testCluster) gatewayPID(node string) string {
	tc.t.Helper()
	pid, err := tc.exec(tc.ctx, node, "for p in /proc/[0-9]*; do tr '\\0' ' ' <$p/cmdline 2>/dev/null | grep -q '^pgquorum gateway' && basename $p; done; true")
	tc.must(err)
	return pid
}

// TestGatewayOfNode: every node's gateway routes to the primary, also after its process is killed, its own Postgres is
// fenced, or the primary dies.
func TestGatewayOfNode(t *testing.T) {
	tc := startIdleCluster(t, clusterOptions{project: "pgq-nodegateway", port: 25531, env: nodeGatewayEnv()})
	primary := tc.primary()
	for _, n := range tc.Nodes() {
		for port, standby := range map[string]string{"6432": "f", "6433": "t"} {
			got, err := tc.queryViaNodeGateway(tc.ctx, n, n, port, "select pg_is_in_recovery()")
			if err != nil || got != standby {
				t.Errorf("port %s of %s leads to a standby: %s, want %s (%v)", port, n, got, standby, err)
			}
		}
		// The image's pg_hba.conf trusts loopback addresses.
		if got, err := tc.exec(tc.ctx, n, "psql -XAtqw 'host="+n+" port=6432 user=postgres connect_timeout=20' -c 'select inet_client_addr()'"); err == nil {
			t.Errorf("%s: without a password a client is in, from %s", n, got)
		}
	}
	pid := tc.gatewayPID(primary)
	for _, file := range []string{"environ", "fd/3", "mem"} {
		if _, err := tc.sql(tc.ctx, primary, fmt.Sprintf("select pg_read_binary_file('/proc/%s/%s', 0, 9)", pid, file)); err == nil {
			t.Errorf("%s of the gateway's process can be read from SQL", file)
		}
	}
	if _, err := tc.exec(tc.ctx, primary, "kill -9 "+pid); err != nil {
		t.Error(err)
	}
	if _, err := tc.queryViaNodeGateway(tc.ctx, tc.otherNode(primary), primary, "6432", "select 1"); err != nil {
		t.Errorf("after the gateway's process was killed: %v", err)
	}
	if next := tc.gatewayPID(primary); next == pid || next == "" {
		t.Errorf("the gateway's process is %q, and was %q", next, pid)
	}

	before, err := tc.AnyStatus(tc.ctx)
	tc.must(err)
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	secret, err := tc.Password()
	tc.must(err)
	var newcomers sync.WaitGroup // a constant stream of logins, so that some wait however short the failover is
	for _, n := range tc.standbys(primary) {
		newcomers.Go(func() {
			_, _ = tc.exec(ctx, n, fmt.Sprintf("for i in $(seq 100); do PGPASSWORD=%s psql -XAtqw 'host=%s port=6432 user=postgres connect_timeout=20' -c 'select 1'; done", secret, n))
		})
	}
	tc.must(tc.container(primary).KillInit(tc.ctx))
	for _, n := range tc.standbys(primary) { // at once: they wait for the next primary
		if got, err := tc.queryViaNodeGateway(ctx, n, n, "6432", "select pg_is_in_recovery()"); err != nil || got != "f" {
			t.Errorf("%s, after the primary was killed: %q %v", n, got, err)
		}
	}
	_, err = tc.waitEpoch(ctx, before.Epoch)
	tc.must(err)
	newcomers.Wait()
	tc.waitRedundant(60 * time.Second)

	tc.checkTrustedNetworkRefused()
	tc.waitCountersNonZero(3, func(name string) bool { return strings.HasPrefix(name, "pgquorum_gateway_") })

	leaving := tc.otherNode(tc.primary())
	if code, err := tc.container(leaving).Stop(tc.ctx, 20*time.Second); err != nil || code != 0 {
		t.Errorf("%s exits with code %d (%v)", leaving, code, err)
	}
	if log := tc.Logs(tc.ctx); strings.Contains(log, "could not accept a client connection") {
		t.Error("a gateway accepts on a port that was closed")
	}
}

// checkTrustedNetworkRefused makes pg_hba.conf trust the nodes' own network. That includes the gateways, so they must
// refuse to route clients.
func (tc *testCluster) checkTrustedNetworkRefused() {
	tc.t.Helper()
	const line = "host all all samenet trust"
	tc.checkOutput(tc.otherNode(tc.primary()), 0, "pgquorum hba add "+line, "PGQUORUM_GATEWAY_HBA=on") // it is off
	tc.checkOutput(tc.primary(), 0, "pgquorum status", "miss a gateway's clients")
	from, primary := tc.otherNode(tc.primary()), tc.primary()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	bare := func(port string) error {
		_, err := tc.exec(ctx, from, "psql -XAtqw 'host="+primary+" port="+port+" user=postgres connect_timeout=20' -c 'select 1'")
		return err
	}
	tc.must(docker.Wait(ctx, "postgres to trust its network", func(context.Context) error { return bare("5432") }))
	if err := bare("6432"); err == nil || !strings.Contains(err.Error(), "found no server") {
		tc.t.Errorf("through a gateway whose address is trusted: %v", err)
	}
	if log := tc.Logs(tc.ctx); !strings.Contains(log, "a node blocks this gateway") || !strings.Contains(log, "not everybody: "+line) {
		tc.t.Error("the gateways do not log why they refuse to route clients")
	}
	tc.execOnPrimary("pgquorum hba remove " + line)
	tc.must(docker.Wait(ctx, "the gateways to route to the primary again", func(context.Context) error {
		_, err := tc.queryViaNodeGateway(ctx, from, primary, "6432", "select 1")
		return err
	}))
}
