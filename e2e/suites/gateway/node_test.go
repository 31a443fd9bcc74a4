// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// queryViaNodeGateway runs a statement from one node's container through another node's gateway.
func queryViaNodeGateway(ctx context.Context, tc *harness.Cluster, from, node, port, statement string) (string, error) {
	tc.T.Helper()
	secret, err := tc.Password()
	tc.Must(err)
	return tc.Exec(ctx, from, fmt.Sprintf("PGPASSWORD=%s psql -XAtqw -v ON_ERROR_STOP=1 'host=%s port=%s user=postgres connect_timeout=20' -c %q", secret, node, port, statement))
}

// gatewayPID is the process of a node's gateway, in its container.
func gatewayPID(tc *harness.Cluster, node string) string {
	tc.T.Helper()
	pid, err := tc.Exec(tc.Ctx, node, "for p in /proc/[0-9]*; do tr '\\0' ' ' <$p/cmdline 2>/dev/null | grep -q '^pgquorum gateway' && basename $p; done; true")
	tc.Must(err)
	return pid
}

// TestGatewayOfNode: every node's gateway routes to the primary, also after its process is killed, its own Postgres is
// fenced, or the primary dies.
func TestGatewayOfNode(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{Env: harness.NodeGatewayEnv()})
	primary := tc.PrimaryNode()
	for _, n := range tc.Nodes() {
		for port, standby := range map[string]string{"6432": "f", "6433": "t"} {
			got, err := queryViaNodeGateway(tc.Ctx, tc, n, n, port, "select pg_is_in_recovery()")
			if err != nil || got != standby {
				t.Errorf("port %s of %s leads to a standby: %s, want %s (%v)", port, n, got, standby, err)
			}
		}
		// The image's pg_hba.conf trusts loopback addresses.
		if got, err := tc.Exec(tc.Ctx, n, "psql -XAtqw 'host="+n+" port=6432 user=postgres connect_timeout=20' -c 'select inet_client_addr()'"); err == nil {
			t.Errorf("%s: without a password a client is in, from %s", n, got)
		}
	}
	pid := gatewayPID(tc, primary)
	for _, file := range []string{"environ", "fd/3", "mem"} {
		if _, err := tc.SQL(tc.Ctx, primary, fmt.Sprintf("select pg_read_binary_file('/proc/%s/%s', 0, 9)", pid, file)); err == nil {
			t.Errorf("%s of the gateway's process can be read from SQL", file)
		}
	}
	if _, err := tc.Exec(tc.Ctx, primary, "kill -9 "+pid); err != nil {
		t.Error(err)
	}
	if _, err := queryViaNodeGateway(tc.Ctx, tc, tc.OtherNode(primary), primary, "6432", "select 1"); err != nil {
		t.Errorf("after the gateway's process was killed: %v", err)
	}
	if next := gatewayPID(tc, primary); next == pid || next == "" {
		t.Errorf("the gateway's process is %q, and was %q", next, pid)
	}

	before, err := tc.AnyStatus(tc.Ctx)
	tc.Must(err)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	secret, err := tc.Password()
	tc.Must(err)
	var newcomers sync.WaitGroup // a constant stream of logins, so that some wait however short the failover is
	for _, n := range tc.Standbys(primary) {
		newcomers.Go(func() {
			_, _ = tc.Exec(ctx, n, fmt.Sprintf("for i in $(seq 100); do PGPASSWORD=%s psql -XAtqw 'host=%s port=6432 user=postgres connect_timeout=20' -c 'select 1'; done", secret, n))
		})
	}
	tc.Must(tc.ContainerOf(primary).KillInit(tc.Ctx))
	for _, n := range tc.Standbys(primary) { // at once: they wait for the next primary
		if got, err := queryViaNodeGateway(ctx, tc, n, n, "6432", "select pg_is_in_recovery()"); err != nil || got != "f" {
			t.Errorf("%s, after the primary was killed: %q %v", n, got, err)
		}
	}
	_, err = tc.WaitEpoch(ctx, before.Epoch)
	tc.Must(err)
	newcomers.Wait()
	tc.AwaitRedundancy()

	checkTrustedNetworkRefused(tc)
	tc.WaitCountersNonZero(3, func(name string) bool { // TestSoakSessions checks the interrupted commits
		return strings.HasPrefix(name, "pgquorum_gateway_") && !strings.Contains(name, "interrupted_commits")
	})

	leaving := tc.OtherNode(tc.PrimaryNode())
	if code, err := tc.ContainerOf(leaving).Stop(tc.Ctx, 20*time.Second); err != nil || code != 0 {
		t.Errorf("%s exits with code %d (%v)", leaving, code, err)
	}
	if log := tc.Logs(tc.Ctx); strings.Contains(log, "could not accept a client connection") {
		t.Error("a gateway accepts on a port that was closed")
	}
}

// checkTrustedNetworkRefused makes pg_hba.conf trust the nodes' own network. That includes the gateways, so they must
// refuse to route clients.
func checkTrustedNetworkRefused(tc *harness.Cluster) {
	tc.T.Helper()
	const line = "host all all samenet trust"
	tc.CheckOutput(tc.OtherNode(tc.PrimaryNode()), 0, "pgquorum hba add "+line, "PGQUORUM_GATEWAY_HBA=on") // it is off
	tc.CheckOutput(tc.PrimaryNode(), 0, "pgquorum status", "miss a gateway's clients")
	from, primary := tc.OtherNode(tc.PrimaryNode()), tc.PrimaryNode()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	bare := func(port string) error {
		_, err := tc.Exec(ctx, from, "psql -XAtqw 'host="+primary+" port="+port+" user=postgres connect_timeout=20' -c 'select 1'")
		return err
	}
	tc.Must(docker.Wait(ctx, "postgres to trust its network", func(context.Context) error { return bare("5432") }))
	if err := bare("6432"); err == nil || !strings.Contains(err.Error(), "found no server") {
		tc.T.Errorf("through a gateway whose address is trusted: %v", err)
	}
	if log := tc.Logs(tc.Ctx); !strings.Contains(log, "a node blocks this gateway") || !strings.Contains(log, "not everybody: "+line) {
		tc.T.Error("the gateways do not log why they refuse to route clients")
	}
	tc.ExecOnPrimary("pgquorum hba remove " + line)
	tc.Must(docker.Wait(ctx, "the gateways to route to the primary again", func(context.Context) error {
		_, err := queryViaNodeGateway(ctx, tc, from, primary, "6432", "select 1")
		return err
	}))
}
