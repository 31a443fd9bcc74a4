// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestCluster runs a series of faults on the shipped compose file. After each, the cluster becomes redundant again, and
// every acknowledged row is on every node exactly once.
func TestCluster(t *testing.T) {
	tc := startCluster(t, clusterOptions{project: "pgq-e2e", port: 25321, sharedMount: sharedMount})
	tc.runSteps([]step{
		{"formed", checkBootstrapped},
		{"tablespaces", checkTablespaces},
		{"store", checkKVStore},
		faultStep(killPrimary),
		faultStep(killPostmaster),
		faultStep(switchOver),
		faultStep(pausePrimary),
		{"history", checkHistory},
		{"commands", checkCommands},
		{"in SQL", checkSQLAPI},
		faultStep(stopPrimary),
		faultStep(killInit),
		faultStep(killStandby),
		faultStep(killLeader),
		faultStep(wipeStandby),
		faultStep(wipePrimary),
		{"diverged ex-primary, rewound", rejoinDiverged(false)},
		{"diverged ex-primary whose WAL is gone, cloned", rejoinDiverged(true)},
		{"late standby does not win", laggingStandbyLoses},
		faultStep(cutRaftOfStandby),
		faultStep(cutWALOfStandby),
		faultStep(cutRaftOfPrimary),
		faultStep(cutWALOfPrimary),
		faultStep(stopAll),
		faultStep(killAll),
	})
	tc.stopAndVerify()
	tc.runSteps([]step{
		{"dumps of all nodes", compareDumps},
		{"one wiped volume alone", oneWiped},
		{"two wiped volumes and an absent node", twoWiped},
	})
}

// checkBootstrapped: the init scripts ran once, on one node.
func checkBootstrapped(tc *testCluster) {
	tc.waitSettled("formed", 30*time.Second)
	all := tc.Logs(tc.ctx)
	if n := strings.Count(all, "running /docker-entrypoint-initdb.d/10_once.sql"); n != 1 {
		tc.t.Fatalf("the init hook ran %d times on all nodes", n)
	}
	tc.must(tc.Up(tc.ctx, stack.Gateway))
	tc.must(tc.CheckPassword(deadline(tc.t, 30*time.Second)))
	other, err := tc.WithSecrets(tc.ctx, tc.t.TempDir())
	tc.must(err)
	if err := other.CheckPassword(tc.ctx); err == nil || !strings.Contains(err.Error(), "make destroy") {
		tc.t.Errorf("with the password of another checkout: %v", err)
	}
}

// checkHistory: every node lists the same primary changes, each with its outage and cause.
func checkHistory(tc *testCluster) {
	first := ""
	for _, n := range tc.Nodes() {
		text, err := tc.exec(tc.ctx, n, "pgquorum history && pgquorum explain")
		tc.must(err)
		if first = cmp.Or(first, text); text != first {
			tc.t.Errorf("%s reports another history:\n%s\n%s", n, text, first)
		}
	}
	if rows := regexp.MustCompile(`(?m)^pg\d +20\S+ \S+ +\d+\.\d\d s +\d+ +pg\d.+`).FindAllString(first, -1); len(rows) < 3 {
		tc.t.Errorf("of at least three changes there are %q:\n%s", rows, first)
	}
}

// oneWiped: an isolated empty node does not bootstrap a cluster of its own, and joins the old one when that returns.
func oneWiped(tc *testCluster) {
	nodes := tc.Nodes()
	h := tc.ledger.Snapshot()
	for _, n := range nodes {
		tc.must(tc.container(n).Kill(tc.ctx))
	}
	tc.must(tc.Wipe(tc.ctx, nodes[0]))
	tc.must(tc.Up(tc.ctx, nodes[0]))
	tc.waitEmptyAndWaiting([]string{"waiting for " + nodes[1] + " (", nodes[2] + " ("}, nodes[0])
	for _, n := range nodes[1:] {
		tc.must(tc.container(n).Restart(tc.ctx))
	}
	tc.waitRedundant(2 * time.Minute)
	tc.checkRowsOnAllNodes(h)
}

// twoWiped: two empty nodes must not bootstrap a second cluster over the third's data. They report which node they wait
// for.
func twoWiped(tc *testCluster) {
	nodes := tc.Nodes()
	for _, n := range nodes {
		tc.must(tc.container(n).Kill(tc.ctx))
	}
	tc.must(tc.Wipe(tc.ctx, nodes[0]))
	tc.must(tc.Wipe(tc.ctx, nodes[1]))
	tc.must(tc.Up(tc.ctx, nodes[0], nodes[1]))
	tc.waitEmptyAndWaiting([]string{"waiting for " + nodes[2] + " ("}, nodes[:2]...)
	tc.checkCommandsWithoutPostgres(nodes[0], "there is no primary: form a cluster: waiting for "+nodes[2])
}

// waitEmptyAndWaiting waits until each node reports what it waits for, and checks that it has no data.
func (tc *testCluster) waitEmptyAndWaiting(says []string, nodes ...string) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(60 * time.Second)
	defer cancel()
	for _, n := range nodes {
		c := tc.container(n)
		tc.must(docker.Wait(ctx, n+" to report what it waits for", func(ctx context.Context) error {
			res, err := c.Exec(ctx, "pgquorum", "status")
			if err != nil {
				return err
			}
			if err := containsAll(strings.Join(strings.Fields(res.Stdout), " "), says); err != nil || res.Code != 2 { // the status wraps lines
				return fmt.Errorf("exit code %d: %s", res.Code, res.Stdout)
			}
			return nil
		}))
		if text, err := tc.exec(ctx, n, "psql -XAth /run/pgquorum -c 'select forming from status()'"); err != nil || containsAll(text, says) != nil {
			tc.t.Errorf("%s says in SQL, without Postgres: %s, %v", n, text, err)
		}
		if files, err := tc.exec(tc.ctx, n, "ls $PGDATA"); err != nil || files != "" {
			tc.t.Errorf("%s has data, it bootstrapped a cluster by itself: %s, %v", n, files, err)
		}
	}
}
