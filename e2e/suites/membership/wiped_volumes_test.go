// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOneVolumeWiped: an isolated empty node does not bootstrap a cluster of its own, and joins the old one when that returns.
func TestOneVolumeWiped(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{})
	tc.WaitForWrite()
	tc.StopAndVerify()
	nodes := tc.Nodes()
	h := tc.Ledger.Snapshot()
	for _, n := range nodes {
		tc.Must(tc.ContainerOf(n).Kill(tc.Ctx))
	}
	tc.Must(tc.Wipe(tc.Ctx, nodes[0]))
	tc.Must(tc.Up(tc.Ctx, nodes[0]))
	waitEmptyAndWaiting(tc, []string{"waiting for " + nodes[1] + " (", nodes[2] + " ("}, nodes[0])
	for _, n := range nodes[1:] {
		tc.Must(tc.ContainerOf(n).Restart(tc.Ctx))
	}
	tc.AwaitRedundancy()
	tc.CheckRowsOnAllNodes(h)
}

// TestTwoVolumesWiped: two empty nodes must not bootstrap a second cluster over the third's data. They report which node they wait
// for.
func TestTwoVolumesWiped(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{})
	nodes := tc.Nodes()
	for _, n := range nodes {
		tc.Must(tc.ContainerOf(n).Kill(tc.Ctx))
	}
	tc.Must(tc.Wipe(tc.Ctx, nodes[0]))
	tc.Must(tc.Wipe(tc.Ctx, nodes[1]))
	tc.Must(tc.Up(tc.Ctx, nodes[0], nodes[1]))
	waitEmptyAndWaiting(tc, []string{"waiting for " + nodes[2] + " ("}, nodes[:2]...)
	tc.CheckCommandsWithoutPostgres(nodes[0], "there is no primary: form a cluster: waiting for "+nodes[2])
}

// waitEmptyAndWaiting waits until each node reports what it waits for, and checks that it has no data.
func waitEmptyAndWaiting(tc *harness.Cluster, says []string, nodes ...string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	for _, n := range nodes {
		c := tc.ContainerOf(n)
		tc.Must(docker.Wait(ctx, n+" to report what it waits for", func(ctx context.Context) error {
			res, err := c.Exec(ctx, "pgquorum", "status")
			if err != nil {
				return err
			}
			if err := harness.ContainsAll(strings.Join(strings.Fields(res.Stdout), " "), says); err != nil || res.Code != 2 { // the status wraps lines
				return fmt.Errorf("exit code %d: %s", res.Code, res.Stdout)
			}
			return nil
		}))
		if text, err := tc.Exec(ctx, n, "psql -XAth /run/pgquorum -c 'select forming from status()'"); err != nil || harness.ContainsAll(text, says) != nil {
			tc.T.Errorf("%s says in SQL, without Postgres: %s, %v", n, text, err)
		}
		if files, err := tc.Exec(tc.Ctx, n, "ls $PGDATA"); err != nil || files != "" {
			tc.T.Errorf("%s has data, it bootstrapped a cluster by itself: %s, %v", n, files, err)
		}
	}
}
