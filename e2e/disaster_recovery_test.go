// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestLostNodes follows docs/guides/disaster-recovery.md with two data nodes and a witness. First the only copy of the
// last commits is lost, then all nodes but a standby. Each time the old volumes return, and must stay inactive.
func TestLostNodes(t *testing.T) {
	onlyVariants(t)
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	tc := newClusterFromCopy(t, root, "pgq-lost", 25511, filepath.Join(compose, "witness.yml"))
	page := newDocShell(t, tc.Environ())
	page.dir = compose
	tc.must(tc.Up(tc.ctx))
	tc.waitRedundant(90 * time.Second)
	first := tc.primary()
	left := map[string]string{"pg1": "pg2", "pg2": "pg1"}[first]
	page.setEnv("NODE", left)

	tc.addNote("both")
	tc.must(tc.container(left).Kill(tc.ctx))
	tc.t.Log("one copy: " + tc.addNote("one"))
	tc.must(tc.container(first).Kill(tc.ctx))
	tc.must(tc.container(left).Restart(tc.ctx))
	tc.waitOutput(left, "pgquorum health", "pgquorum failover", 0)
	if output := page.runFailing("failover-safe"); !strings.Contains(output, first+" may hold acknowledged commits") {
		t.Errorf("it reports %s", output)
	}
	page.run("failover-forced")
	tc.waitPrimaryWithNotes(left, "both")
	tc.checkStaysInactive(first, "forced the cluster to continue without "+first)
	tc.must(tc.Wipe(tc.ctx, first))
	tc.must(tc.Up(tc.ctx))
	tc.waitRedundant(90 * time.Second)

	notes := tc.addNote("cloned") // the dry run dates only commits since the last checkpoint, which the clone has forced
	tc.must(tc.container(left).Kill(tc.ctx))
	tc.must(tc.container("pg3").Kill(tc.ctx))
	page.setEnv("NODE", first)
	tc.waitOutput(first, "pgquorum health", "pgquorum recover", 0)
	output := page.run("recover-dry-run")
	t.Log(output)
	if !strings.Contains(output, "The last commit that "+first+" has is from ") {
		t.Error("it does not report how new the data are")
	}
	page.setEnv("CLUSTER", output[strings.LastIndex(output, "recover ")+len("recover "):][:32])
	page.run("recover-confirm")
	tc.waitPrimaryWithNotes(first, notes)
	for _, n := range []string{left, "pg3"} {
		tc.checkStaysInactive(n, "as a new cluster, without this node")
	}
	for _, n := range []string{left, "pg3"} {
		tc.must(tc.Wipe(tc.ctx, n))
	}
	tc.must(tc.Up(tc.ctx))
	tc.waitRedundant(90 * time.Second)
	tc.checkNotesOnDataNodes(notes)
}

// waitPrimaryWithNotes waits until a node is the primary, and compares its notes.
func (tc *testCluster) waitPrimaryWithNotes(node, want string) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, node+" to serve", func(ctx context.Context) error {
		if p, err := tc.Primary(ctx); err != nil || p != node {
			return errors.Join(err, errors.New("the primary is "+p))
		}
		got, err := tc.sql(ctx, node, listNotes)
		return errors.Join(err, errorIf(got != want, "it holds "+got))
	}))
}

// checkNotesOnDataNodes checks pg1 and pg2. pg3 is a witness.
func (tc *testCluster) checkNotesOnDataNodes(want string) {
	tc.t.Helper()
	for _, n := range []string{"pg1", "pg2"} {
		if got, err := tc.sql(tc.ctx, n, listNotes); err != nil || got != want {
			tc.t.Errorf("%s holds %q: %v", n, got, err)
		}
	}
}

// checkStaysInactive starts a node on its old volume. It must report why it is inactive, and not start Postgres.
func (tc *testCluster) checkStaysInactive(node, why string) {
	tc.t.Helper()
	tc.must(tc.container(node).Restart(tc.ctx))
	tc.waitOutput(node, "pgquorum status", why, 2)
	if got, err := tc.exec(tc.ctx, node, "pgrep -c postgres || true"); err != nil || got != "0" {
		tc.t.Errorf("%s: %s processes of Postgres, %v", node, got, err)
	}
}

// recoverFromLastStandby: the standby pg3 is the only node that still has data. `pgquorum recover` makes it the
// primary, and the others rejoin.
func recoverFromLastStandby(tc *testCluster) {
	tc.switchOverTo("pg1")
	all := tc.addNote("kept by pg3")
	tc.waitNotesOnAllNodes(all)
	tc.must(tc.container("pg3").Kill(tc.ctx))
	for _, n := range []string{"pg1", "pg2"} {
		tc.must(tc.Wipe(tc.ctx, n))
	}
	tc.must(tc.container("pg3").Restart(tc.ctx))
	tc.runRecover("pg3")
	tc.must(tc.Up(tc.ctx))
	tc.waitRedundant(90 * time.Second)
	tc.waitNotesOnAllNodes(all)
}

// runRecover runs `pgquorum recover` on a node, then the confirmation command that it prints.
func (tc *testCluster) runRecover(node string) {
	tc.t.Helper()
	tc.waitOutput(node, "pgquorum health", "pgquorum recover", 0)
	output, err := tc.exec(tc.ctx, node, "pgquorum recover")
	tc.must(err)
	tc.t.Log(output)
	_, command, _ := strings.Cut(output, "To do it: ")
	output, err = tc.exec(tc.ctx, node, strings.TrimSpace(command))
	tc.must(err)
	tc.t.Log(output)
	tc.waitOutput(node, "pgquorum health --ready", "", 0)
}
