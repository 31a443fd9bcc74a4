// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLostNodes follows docs/guides/troubleshooting.md#nodes-are-lost-for-good with two data nodes and a witness. First the only copy of the
// last commits is lost, then all nodes but a standby. Each time the old volumes return, and must stay inactive.
func TestLostNodes(t *testing.T) {
	needs.Declare(t, needs.Long)
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	tc := harness.NewClusterFromCopy(t, root, filepath.Join(compose, "witness.yml"))
	page := harness.NewDocShell(t, tc.Environ())
	page.Dir, page.Node = compose, "$NODE"
	tc.Must(tc.Up(tc.Ctx))
	tc.AwaitRedundancy()
	first := tc.PrimaryNode()
	left := map[string]string{"pg1": "pg2", "pg2": "pg1"}[first]
	page.SetEnv("NODE", left)

	tc.AddNote("both")
	tc.Must(tc.ContainerOf(left).Kill(tc.Ctx))
	tc.T.Log("one copy: " + tc.AddNote("one"))
	tc.Must(tc.ContainerOf(first).Kill(tc.Ctx))
	tc.Must(tc.ContainerOf(left).Restart(tc.Ctx))
	tc.WaitOutput(left, "pgquorum health", "pgquorum failover", 0)
	if output := page.RunFailing("failover-safe"); !strings.Contains(output, first+" may hold acknowledged commits") {
		t.Errorf("it reports %s", output)
	}
	page.Run("failover-forced")
	waitPrimaryWithNotes(tc, left, "both")
	checkStaysInactive(tc, first, "forced the cluster to continue without "+first)
	tc.Must(tc.Wipe(tc.Ctx, first))
	tc.Must(tc.Up(tc.Ctx))
	tc.AwaitRedundancy()

	notes := tc.AddNote("cloned") // the dry run dates only commits since the last checkpoint, which the clone has forced
	tc.Must(tc.ContainerOf(left).Kill(tc.Ctx))
	tc.Must(tc.ContainerOf("pg3").Kill(tc.Ctx))
	page.SetEnv("NODE", first)
	tc.WaitOutput(first, "pgquorum health", "pgquorum recover", 0)
	output := page.Run("recover-dry-run")
	if !strings.Contains(output, "The last commit that "+first+" has is from ") {
		t.Error("it does not report how new the data are")
	}
	page.SetEnv("CLUSTER", output[strings.LastIndex(output, "recover ")+len("recover "):][:32])
	page.Run("recover-confirm")
	waitPrimaryWithNotes(tc, first, notes)
	for _, n := range []string{left, "pg3"} {
		checkStaysInactive(tc, n, "as a new cluster, without this node")
	}
	for _, n := range []string{left, "pg3"} {
		tc.Must(tc.Wipe(tc.Ctx, n))
	}
	tc.Must(tc.Up(tc.Ctx))
	tc.AwaitRedundancy()
	checkNotesOnDataNodes(tc, notes)
}

// waitPrimaryWithNotes waits until a node is the primary, and compares its notes.
func waitPrimaryWithNotes(tc *harness.Cluster, node, want string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, node+" to serve", func(ctx context.Context) error {
		if p, err := tc.Primary(ctx); err != nil || p != node {
			return errors.Join(err, errors.New("the primary is "+p))
		}
		got, err := tc.SQL(ctx, node, harness.ListNotes)
		return errors.Join(err, harness.ErrorIf(got != want, "it holds "+got))
	}))
}

// checkNotesOnDataNodes checks pg1 and pg2. pg3 is a witness.
func checkNotesOnDataNodes(tc *harness.Cluster, want string) {
	tc.T.Helper()
	for _, n := range []string{"pg1", "pg2"} {
		if got, err := tc.SQL(tc.Ctx, n, harness.ListNotes); err != nil || got != want {
			tc.T.Errorf("%s holds %q: %v", n, got, err)
		}
	}
}

// checkStaysInactive starts a node on its old volume. It must report why it is inactive, and not start Postgres.
func checkStaysInactive(tc *harness.Cluster, node, why string) {
	tc.T.Helper()
	tc.Must(tc.ContainerOf(node).Restart(tc.Ctx))
	tc.WaitOutput(node, "pgquorum status", why, 2)
	if got, err := tc.Exec(tc.Ctx, node, "pgrep -c postgres || true"); err != nil || got != "0" {
		tc.T.Errorf("%s: %s processes of Postgres, %v", node, got, err)
	}
}

// TestRecoverFromLastStandby: one standby's data is enough to recover a cluster.
func TestRecoverFromLastStandby(t *testing.T) {
	needs.Declare(t, needs.Long)
	harness.StartIdleCluster(t, harness.Options{ShippedCaps: true}).RecoverFromLastStandby()
}
