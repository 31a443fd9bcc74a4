// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestUpgradeCommand upgrades a cluster under a writer from Postgres 17 to 18, rolls back, and upgrades again (PROTOCOL
// 20). A first attempt fails in the dry run, and changes nothing.
func TestUpgradeCommand(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Image: harness.ImageOf(t, "17")})
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, "pgquorum kit")
		tc.Must(err)
	}
	old := tc.PrimaryNode()
	_, err := tc.SQL(tc.Ctx, old, "CREATE TABLE big AS SELECT g, md5(g::text) AS m FROM generate_series(1, 200000) g; CREATE INDEX ON big (m); CREATE UNLOGGED TABLE passing AS SELECT 1 AS x")
	tc.Must(err)
	updateFrom17(tc)

	output, err := tc.Exec(tc.Ctx, tc.Nodes()[0], "pgquorum upgrade")
	switch {
	case err == nil:
		t.Logf("the upgrade did not fail as it does from 17.12 to 18.6: %s", output)
	case !strings.Contains(err.Error(), "pg_attver"):
		t.Fatal(err)
	default:
		tc.CheckMajorVersion("17")
		_, err = tc.SQL(tc.Ctx, tc.PrimaryNode(), harness.ClearAttverSQL)
		tc.Must(err)
		tc.RunUpgrade("")
	}
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("18")
	if got, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), harness.CheckIndexesSQL); err != nil || got != "t" {
		t.Errorf("indexes after the upgrade: %s, %v", got, err)
	}
	if got, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "TABLE passing"); err != nil || got != "1" {
		t.Errorf("the unlogged table after the upgrade: %s, %v", got, err)
	}
	tc.RunFault(harness.KillPrimary)
	tc.StopAndVerify()

	_, err = tc.SQL(tc.Ctx, tc.PrimaryNode(), "CREATE TABLE late AS SELECT 1 AS x")
	tc.Must(err)
	if output := tc.RunUpgrade("--undo"); !strings.Contains(output, "this loses everything written since the upgrade at") || !strings.Contains(output, "Nothing was done yet") {
		t.Errorf("before the rollback: %s", output)
	}
	tc.CheckMajorVersion("18")
	tc.RunUpgrade("--undo --may-lose-commits")
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("17")
	if got, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "SELECT to_regclass('late') IS NULL AND (SELECT count(*) FROM big) = 200000"); err != nil || got != "t" {
		t.Errorf("after the rollback: %s, %v", got, err)
	}
	tc.RunUpgrade("")
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("18")
	tc.RunUpgrade("--finish")
	tc.AwaitRedundancy()
}

// updateFrom17 starts the image of Postgres 18, and waits until an upgrade can begin.
func updateFrom17(tc *harness.Cluster) {
	tc.Must(tc.WithImage(harness.ImageOf(tc.T, "18")).Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("17")
	tc.Eventually("the indexes are checked against the new image's collations", func(ctx context.Context) error {
		stale, err := tc.SQL(ctx, tc.PrimaryNode(), "SELECT count(*) FROM pg_database WHERE datcollversion <> pg_database_collation_actual_version(oid)")
		return harness.ErrorIf(err != nil || stale != "0", "the old versions are still recorded")
	})
	tc.WaitOutput(tc.PrimaryNode(), "pgquorum status --json | grep -c 'being checked'", "0", 1)
}

// startUpgrade returns when pg_upgrade runs on the primary p, from Postgres 15 to 18. ended gets the outcome of the command.
func startUpgrade(t *testing.T) (tc *harness.Cluster, p string, ended chan error) {
	tc = harness.StartCluster(t, harness.Options{Image: harness.ImageOf(t, "15")})
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, "pgquorum kit")
		tc.Must(err)
	}
	tc.Must(tc.WithImage(harness.ImageOf(t, "18")).Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("15")
	p, ended = awaitPgUpgrade(tc)
	return tc, p, ended
}

func awaitPgUpgrade(tc *harness.Cluster) (p string, ended chan error) {
	p, ended = tc.PrimaryNode(), make(chan error, 1)
	go func() {
		_, err := tc.Exec(tc.Ctx, tc.OtherNode(p), "pgquorum upgrade")
		ended <- err
	}()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "pg_upgrade to run in the election", func(ctx context.Context) error {
		_, err := tc.Exec(ctx, p, "grep -l '[-]-old-datadir' /proc/[0-9]*/cmdline") // the dry run was on a standby
		return err
	}))
	return p, ended
}

// TestUpgradeKeepsUnlogged: after a failed upgrade a standby has their copy, and after a successful one the old primary has its
// own files (PROTOCOL 10.11.b, 10.11.e).
func TestUpgradeKeepsUnlogged(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc := harness.StartCluster(t, harness.Options{Image: harness.ImageOf(t, "15")})
	for _, n := range tc.Nodes() {
		tc.MustExec(n, "pgquorum kit")
	}
	tc.Must(tc.WithImage(harness.ImageOf(t, "18")).Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	const fill = "INSERT INTO carts (p) SELECT point(g, g) FROM generate_series(1, 5000) g"
	tc.MustSQL(tc.PrimaryNode(), "CREATE UNLOGGED TABLE carts (i serial PRIMARY KEY, p point); CREATE INDEX ON carts USING gist (p); "+fill)
	check := func(major, rows string) {
		tc.AwaitRedundancy()
		tc.CheckMajorVersion(major)
		tc.MustSQL(tc.PrimaryNode(), fill)
		if got, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "SELECT count(*) FROM carts"); err != nil || got != rows {
			t.Fatalf("Postgres %s has %s rows, want %s: %v", major, got, rows, err)
		}
	}

	primary, ended := awaitPgUpgrade(tc)
	tc.Must(tc.ContainerOf(primary).KillInit(tc.Ctx))
	if <-ended == nil {
		t.Fatal("the upgrade reported success")
	}
	check("15", "10000")

	tc.RunUpgrade("")
	check("18", "15000")
}

// TestLostInUpgrade kills the standby that is the raft leader, which loses its report. The other two accept writes, on
// the old data.
func TestLostInUpgrade(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc, p, _ := startUpgrade(t)
	st, err := tc.Status(tc.Ctx, p)
	tc.Must(err)
	lost := st.Leader
	if lost == p {
		lost = tc.OtherNode(p)
	}
	tc.Must(tc.ContainerOf(lost).Kill(tc.Ctx))
	left := slices.DeleteFunc(tc.Standbys(p), func(n string) bool { return n == lost })[0]
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "a commit on "+left, func(ctx context.Context) error {
		_, err := tc.SQL(ctx, left, "SELECT pg_logical_emit_message(true, '', '') FROM txid_current()")
		return err
	}))
	tc.Must(tc.ContainerOf(lost).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("15")
	tc.StopAndVerify()
}

// TestUpgradeCutOff kills the primary during pg_upgrade. The others continue on the old data, and the next upgrade
// works.
func TestUpgradeCutOff(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc, p, ended := startUpgrade(t)
	tc.Must(tc.ContainerOf(p).KillInit(tc.Ctx))
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("15")
	if err := <-ended; err == nil {
		t.Error("the upgrade reported success")
	}
	tc.RunUpgrade("")
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("18")
	tc.StopAndVerify()
}
