// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestClosedPort: a firewall closes the primary's PostgreSQL port, and the primary hands over (PROTOCOL 10.8). At first the cluster
// has no gateway. The second time, a gateway is there, and fails its health check until the handover.
func TestClosedPort(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc := harness.StartIdleCluster(t, harness.Options{}) // a commit that waits would begin a failover by itself
	// If open connections were dropped too, replication would stop, and that begins a failover sooner.
	const dropNew = "-A INPUT ! -i lo -p tcp --dport 5432 --syn -j DROP"

	notes := tc.AddNote("before the first")
	old := tc.PrimaryNode()
	iptables(tc, old, dropNew)
	expectHandover(tc, old)
	tc.WaitOutput(old, "pgquorum status", "[port_closed]", 0)
	iptables(tc, old, "-F INPUT")
	tc.AwaitNoProblem("port_closed")
	tc.WaitNotesOnAllNodes(notes)

	gateway := tc.StartGateway()
	notes = tc.AddNote("before the second")
	old = tc.PrimaryNode()
	iptables(tc, old, dropNew)
	tc.Eventually("the gateway to fail its health check", func(ctx context.Context) error {
		err := harness.GatewayReady(ctx, gateway)
		return harness.ContainsAll(fmt.Sprint(err), []string{"new clients cannot connect to " + old})
	})
	expectHandover(tc, old)
	tc.Eventually("the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, gateway) })
	iptables(tc, old, "-F INPUT")
	tc.AwaitRedundancy()
	tc.WaitNotesOnAllNodes(notes)
}

func iptables(tc *harness.Cluster, node, rule string) {
	tc.T.Helper()
	pid, err := tc.ContainerOf(node).Init()
	tc.Must(err)
	_, err = docker.Run(tc.Ctx, nil, "nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", pid), "sh", "-c", "iptables -w "+rule)
	tc.Must(err)
}

// expectHandover checks that the port is closed, and waits until another node serves for that reason.
func expectHandover(tc *harness.Cluster, old string) {
	tc.T.Helper()
	other := tc.OtherNode(old)
	tc.CheckOutput(other, 2, "pg_isready -t 2 -h "+old, "no response")
	tc.Eventually("another primary", func(ctx context.Context) error {
		primary, err := tc.Primary(ctx)
		if err != nil {
			return err
		}
		return harness.ErrorIf(primary == old, old+" still serves")
	})
	tc.AwaitRedundancy()
	explanation := tc.MustExec(other, "pgquorum explain")
	if !strings.Contains(explanation, cluster.WasUnreachable) {
		tc.T.Fatalf("the primary has changed for another reason:\n%s", explanation)
	}
}
