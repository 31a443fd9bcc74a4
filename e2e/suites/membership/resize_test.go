// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// singleNodeOverride makes pg1 start alone, and the only peer of the gateway.
const singleNodeOverride = `services:
  pg1: {environment: {PGQUORUM_PEERS: pg1}}
  db: {environment: {PGQUORUM_PEERS: pg1}}
`

// resizingCluster is a cluster whose members are added and removed.
type resizingCluster struct {
	*harness.Cluster
	lastHealthy time.Time // when the cluster was last verified
}

// TestGrow follows docs/guides/layouts.md on one host while clients write: one node becomes three, five and three
// again. Then one is replaced under another name, and all change their addresses.
func TestGrow(t *testing.T) {
	needs.Declare(t, needs.Long)
	root := t.TempDir()
	compose, one := filepath.Join(root, "compose"), filepath.Join(root, "one.yml")
	if err := os.WriteFile(one, []byte(singleNodeOverride), 0o644); err != nil {
		t.Fatal(err)
	}
	tc := resizingCluster{Cluster: harness.NewClusterFromCopy(t, root, filepath.Join(compose, "five.yml"), one)}
	page := harness.NewDocShell(t, tc.Environ())
	page.Dir = compose
	tc.Must(tc.Up(tc.Ctx, "pg1"))
	_, err := tc.Compose(tc.Ctx, "up", "-d", "--no-deps", "db")
	tc.Must(err)
	tc.waitMembers("pg1")
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address})
	tc.Must(err)
	tc.WaitForWrite()

	for _, n := range []string{"pg2", "pg3"} {
		tc.changeMember("add", n)
		tc.Must(tc.Up(tc.Ctx, n))
	}
	tc.waitMembers("pg1", "pg2", "pg3")
	t.Log(page.Run("operate-add", " pg ", " pg1 "))
	page.Run("operate-add", " pg ", " pg1 ", "pg4", "pg5")
	page.Run("operate-start", "pg db", "pg4 pg5")
	tc.waitMembers("pg1", "pg2", "pg3", "pg4", "pg5")

	tc.demoteIfPrimary("pg5")
	t.Log(page.Run("operate-remove", " pg ", " pg1 ", "pg4", "pg5"))
	tc.waitMembers("pg1", "pg2", "pg3", "pg4")
	tc.waitRemoved("pg5")
	tc.Must(tc.ContainerOf("pg5").Restart(tc.Ctx))
	tc.waitRemoved("pg5")
	tc.demoteIfPrimary("pg4")
	tc.Must(tc.ContainerOf("pg4").Kill(tc.Ctx))
	tc.changeMember("remove", "pg4")
	tc.waitMembers("pg1", "pg2", "pg3")

	tc.Must(tc.Wipe(tc.Ctx, "pg5"))
	tc.changeMember("add", "pg5")
	tc.Must(tc.Up(tc.Ctx, "pg5"))
	tc.waitMembers("pg1", "pg2", "pg3", "pg5")
	tc.demoteIfPrimary("pg2")
	tc.changeMember("remove", "pg2")
	tc.Must(tc.ContainerOf("pg2").Remove(tc.Ctx))
	tc.waitMembers("pg1", "pg3", "pg5")

	tc.changeAddresses("pg1", "pg3", "pg5", "db")
	tc.waitMembers("pg1", "pg3", "pg5")
	tc.StopAndVerify()
}

// changeMember runs `pgquorum member add` or `remove` for a node, on another node.
func (tc *resizingCluster) changeMember(order, node string) {
	tc.T.Helper()
	on := "pg1"
	if node == on {
		on = "pg3"
	}
	began := time.Now()
	output, err := tc.Exec(tc.Ctx, on, "pgquorum member "+order+" "+node)
	tc.Must(err)
	tc.T.Logf("%s: %s", time.Since(began).Round(time.Millisecond), output)
}

// demoteIfPrimary switches over if the node is the primary, after checking that its removal is refused.
func (tc *resizingCluster) demoteIfPrimary(node string) {
	tc.T.Helper()
	if tc.PrimaryNode() != node {
		return
	}
	if output, err := tc.Exec(tc.Ctx, "pg1", "pgquorum member remove "+node); err == nil || !strings.Contains(err.Error(), "pgquorum switchover") {
		tc.T.Fatalf("the primary is removed: %s, %v", output, err)
	}
	_, err := tc.Exec(tc.Ctx, "pg1", "pgquorum switchover")
	tc.Must(err)
}

// waitMembers waits until exactly these members exist and are caught up, and clients write.
func (tc *resizingCluster) waitMembers(members ...string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	began := time.Now()
	tc.Must(docker.Wait(ctx, fmt.Sprintf("the members %v", members), func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err != nil {
			return err
		}
		var names []string
		for _, m := range st.Members {
			names = append(names, m.Name)
		}
		return harness.ErrorIf(st.Primary == "" || !slices.Equal(names, members) || !st.Redundant && len(members) > 1, st.String())
	}))
	if tc.Ledger == nil {
		return
	}
	tc.WaitForWrite()
	rep, err := tc.Ledger.Verify(tc.Ctx, tc.Ledger.Snapshot())
	tc.Must(err)
	tc.Must(rep.Missing())
	outage, _ := tc.Ledger.Snapshot().Since(tc.lastHealthy).Outage()
	tc.lastHealthy = time.Now()
	tc.T.Logf("%d nodes after %s; %d rows acknowledged, 0 lost; since the last time writes stopped for %s", len(members),
		time.Since(began).Round(time.Millisecond), rep.Acknowledged, outage.Round(time.Millisecond))
}

// waitRemoved waits until a node reports that it was removed, and checks that its Postgres is down.
func (tc *resizingCluster) waitRemoved(node string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, node+" to know that it was removed", func(ctx context.Context) error {
		output, err := tc.Exec(ctx, node, "pgquorum status; pgquorum health; pg_isready -q && echo it runs postgres; true")
		if err == nil && (strings.Count(output, "pgquorum member add "+node) < 2 || !strings.Contains(output, "REMOVED") || strings.Contains(output, "it runs postgres")) {
			err = fmt.Errorf("it reports %s", output)
		}
		return err
	}))
	log, err := tc.ContainerOf(node).Logs(tc.Ctx)
	tc.Must(err)
	if !strings.Contains(log, "pgquorum member add "+node) {
		tc.T.Errorf("the log of %s does not report that it was removed", node)
	}
}

// changeAddresses gives running containers new IP addresses, all at once, by reconnecting them to their network.
func (tc *resizingCluster) changeAddresses(nodes ...string) {
	tc.T.Helper()
	network := tc.Project() + "_default"
	was := map[string]string{}
	for _, n := range nodes {
		c := tc.ContainerOf(n)
		var err error
		was[n], err = c.IP(tc.Ctx)
		tc.Must(err)
		_, err = docker.Command(tc.Ctx, "network", "disconnect", network, c.ID)
		tc.Must(err)
	}
	for _, n := range append(nodes[1:], nodes[0]) { // rotated, so that none gets its old address
		c := tc.ContainerOf(n)
		_, err := docker.Command(tc.Ctx, "network", "connect", "--alias", n, network, c.ID)
		tc.Must(err)
		now, err := c.IP(tc.Ctx)
		tc.Must(err)
		if tc.T.Logf("%s moves from %s to %s", n, was[n], now); now == was[n] {
			tc.T.Errorf("%s has the same address as before", n)
		}
	}
}
