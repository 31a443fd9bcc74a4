// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// singleNodeOverride makes pg1 start alone, and the only peer of the gateway.
const singleNodeOverride = `services:
  pg1: {environment: {PGQUORUM_PEERS: pg1}}
  db: {environment: {PGQUORUM_PEERS: pg1}}
`

// resizingCluster is a cluster whose members are added and removed.
type resizingCluster struct {
	*testCluster
	lastHealthy time.Time // when the cluster was last verified
}

// TestGrow follows docs/guides/operate.md on one host while clients write: one node becomes three, five and three
// again. Then one is replaced under another name, and all change their addresses.
func TestGrow(t *testing.T) {
	onlyVariants(t)
	root := t.TempDir()
	compose, one := filepath.Join(root, "compose"), filepath.Join(root, "one.yml")
	if err := os.WriteFile(one, []byte(singleNodeOverride), 0o644); err != nil {
		t.Fatal(err)
	}
	tc := resizingCluster{testCluster: newClusterFromCopy(t, root, "pgq-grow", 25581, filepath.Join(compose, "five.yml"), one)}
	page := newDocShell(t, tc.Environ())
	page.dir = compose
	tc.must(tc.Up(tc.ctx, "pg1"))
	_, err := tc.Compose(tc.ctx, "up", "-d", "--no-deps", "db")
	tc.must(err)
	tc.waitMembers("pg1")
	address, err := tc.Address()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address})
	tc.must(err)
	tc.waitForWrite()

	for _, n := range []string{"pg2", "pg3"} {
		tc.changeMember("add", n)
		tc.must(tc.Up(tc.ctx, n))
	}
	tc.waitMembers("pg1", "pg2", "pg3")
	t.Log(page.run("operate-add", " pg ", " pg1 "))
	page.run("operate-add", " pg ", " pg1 ", "pg4", "pg5")
	page.run("operate-start", "pg db", "pg4 pg5")
	tc.waitMembers("pg1", "pg2", "pg3", "pg4", "pg5")

	tc.demoteIfPrimary("pg5")
	t.Log(page.run("operate-remove", " pg ", " pg1 ", "pg4", "pg5"))
	tc.waitMembers("pg1", "pg2", "pg3", "pg4")
	tc.waitRemoved("pg5")
	tc.must(tc.container("pg5").Restart(tc.ctx))
	tc.waitRemoved("pg5")
	tc.demoteIfPrimary("pg4")
	tc.must(tc.container("pg4").Kill(tc.ctx))
	tc.changeMember("remove", "pg4")
	tc.waitMembers("pg1", "pg2", "pg3")

	tc.must(tc.Wipe(tc.ctx, "pg5"))
	tc.changeMember("add", "pg5")
	tc.must(tc.Up(tc.ctx, "pg5"))
	tc.waitMembers("pg1", "pg2", "pg3", "pg5")
	tc.demoteIfPrimary("pg2")
	tc.changeMember("remove", "pg2")
	tc.must(tc.container("pg2").Remove(tc.ctx))
	tc.waitMembers("pg1", "pg3", "pg5")

	tc.changeAddresses("pg1", "pg3", "pg5", "db")
	tc.waitMembers("pg1", "pg3", "pg5")
	tc.stopAndVerify()
}

// changeMember runs `pgquorum member add` or `remove` for a node, on another node.
func (tc *resizingCluster) changeMember(order, node string) {
	tc.t.Helper()
	on := "pg1"
	if node == on {
		on = "pg3"
	}
	began := time.Now()
	output, err := tc.exec(tc.ctx, on, "pgquorum member "+order+" "+node)
	tc.must(err)
	tc.t.Logf("%s: %s", time.Since(began).Round(time.Millisecond), output)
}

// demoteIfPrimary switches over if the node is the primary, after checking that its removal is refused.
func (tc *resizingCluster) demoteIfPrimary(node string) {
	tc.t.Helper()
	if tc.primary() != node {
		return
	}
	if output, err := tc.exec(tc.ctx, "pg1", "pgquorum member remove "+node); err == nil || !strings.Contains(err.Error(), "pgquorum switchover") {
		tc.t.Fatalf("the primary is removed: %s, %v", output, err)
	}
	_, err := tc.exec(tc.ctx, "pg1", "pgquorum switchover")
	tc.must(err)
}

// waitMembers waits until exactly these members exist and are caught up, and clients write.
func (tc *resizingCluster) waitMembers(members ...string) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(2 * time.Minute)
	defer cancel()
	began := time.Now()
	tc.must(docker.Wait(ctx, fmt.Sprintf("the members %v", members), func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err != nil {
			return err
		}
		var names []string
		for _, m := range st.Members {
			names = append(names, m.Name)
		}
		return errorIf(st.Primary == "" || !slices.Equal(names, members) || !st.Redundant && len(members) > 1, st.String())
	}))
	if tc.ledger == nil {
		return
	}
	tc.waitForWrite()
	rep, err := tc.ledger.Verify(tc.ctx, tc.ledger.Snapshot())
	tc.must(err)
	tc.must(rep.Missing())
	outage, _ := tc.ledger.Snapshot().Since(tc.lastHealthy).Outage()
	tc.lastHealthy = time.Now()
	tc.t.Logf("%d nodes after %s; %d rows acknowledged, 0 lost; since the last time writes stopped for %s", len(members),
		time.Since(began).Round(time.Millisecond), rep.Acknowledged, outage.Round(time.Millisecond))
}

// waitRemoved waits until a node reports that it was removed, and checks that its Postgres is down.
func (tc *resizingCluster) waitRemoved(node string) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, node+" to know that it was removed", func(ctx context.Context) error {
		output, err := tc.exec(ctx, node, "pgquorum status; pgquorum health; pg_isready -q && echo it runs postgres; true")
		if err == nil && (strings.Count(output, "pgquorum member add "+node) < 2 || !strings.Contains(output, "REMOVED") || strings.Contains(output, "it runs postgres")) {
			err = fmt.Errorf("it reports %s", output)
		}
		return err
	}))
	log, err := tc.container(node).Logs(tc.ctx)
	tc.must(err)
	if !strings.Contains(log, "pgquorum member add "+node) {
		tc.t.Errorf("the log of %s does not report that it was removed", node)
	}
}

// changeAddresses gives running containers new IP addresses, all at once, by reconnecting them to their network.
func (tc *resizingCluster) changeAddresses(nodes ...string) {
	tc.t.Helper()
	network := tc.Project() + "_default"
	was := map[string]string{}
	for _, n := range nodes {
		c := tc.container(n)
		var err error
		was[n], err = c.IP(tc.ctx)
		tc.must(err)
		_, err = docker.Command(tc.ctx, "network", "disconnect", network, c.ID)
		tc.must(err)
	}
	for _, n := range append(nodes[1:], nodes[0]) { // rotated, so that none gets its old address
		c := tc.container(n)
		_, err := docker.Command(tc.ctx, "network", "connect", "--alias", n, network, c.ID)
		tc.must(err)
		now, err := c.IP(tc.ctx)
		tc.must(err)
		if tc.t.Logf("%s moves from %s to %s", n, was[n], now); now == was[n] {
			tc.t.Errorf("%s has the same address as before", n)
		}
	}
}
