// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// clearAttverSQL removes column options that some minor versions of 17 set, and that make pg_upgrade to 18.6 fail.
const clearAttverSQL = "SET allow_system_table_mods = on; UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '%pg_attver%'"

const (
	majorVersionSQL = "SELECT current_setting('server_version_num')::int / 10000"
	// checkIndexesSQL runs amcheck on all B-tree indexes. bt_index_check raises an error on corruption.
	checkIndexesSQL = `CREATE EXTENSION IF NOT EXISTS amcheck; SELECT count(bt_index_check(i.indexrelid)) > 100 FROM pg_index i
		JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_am a ON a.oid = c.relam WHERE a.amname = 'btree' AND c.relpersistence = 'p' AND i.indisvalid`
)

// TestUpgradeCommand upgrades a cluster under a writer from Postgres 17 to 18, rolls back, and upgrades again (PROTOCOL
// 20). A first attempt fails in the dry run, and changes nothing.
func TestUpgradeCommand(t *testing.T) {
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-major", port: 25481, image: imageOf("17")})
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, "pgquorum kit")
		tc.must(err)
	}
	old := tc.primary()
	_, err := tc.sql(tc.ctx, old, "CREATE TABLE big AS SELECT g, md5(g::text) AS m FROM generate_series(1, 200000) g; CREATE INDEX ON big (m); CREATE UNLOGGED TABLE passing AS SELECT 1 AS x")
	tc.must(err)
	tc.must(tc.WithImage(imageOf("18")).Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(90 * time.Second)
	tc.checkMajorVersion("17")
	tc.eventually("the indexes are checked against the new image's collations", func(ctx context.Context) error {
		stale, err := tc.sql(ctx, tc.primary(), "SELECT count(*) FROM pg_database WHERE datcollversion <> pg_database_collation_actual_version(oid)")
		return errorIf(err != nil || stale != "0", "the old versions are still recorded")
	})
	tc.waitOutput(tc.primary(), "pgquorum status --json | grep -c 'being checked'", "0", 1)

	output, err := tc.exec(tc.ctx, tc.Nodes()[0], "pgquorum upgrade")
	switch {
	case err == nil:
		t.Logf("the upgrade did not fail as it does from 17.12 to 18.6: %s", output)
	case !strings.Contains(err.Error(), "pg_attver"):
		t.Fatal(err)
	default:
		tc.checkMajorVersion("17")
		_, err = tc.sql(tc.ctx, tc.primary(), clearAttverSQL)
		tc.must(err)
		tc.runUpgrade("")
	}
	tc.waitRedundant(90 * time.Second)
	tc.checkMajorVersion("18")
	if got, err := tc.sql(tc.ctx, tc.primary(), checkIndexesSQL); err != nil || got != "t" {
		t.Errorf("indexes after the upgrade: %s, %v", got, err)
	}
	tc.runSteps([]step{faultStep(killPrimary)})
	tc.stopAndVerify()

	_, err = tc.sql(tc.ctx, tc.primary(), "CREATE TABLE late AS SELECT 1 AS x")
	tc.must(err)
	if output := tc.runUpgrade("--undo"); !strings.Contains(output, "this loses everything written since the upgrade at") || !strings.Contains(output, "Nothing was done yet") {
		t.Errorf("before the rollback: %s", output)
	}
	tc.checkMajorVersion("18")
	tc.runUpgrade("--undo --may-lose-commits")
	tc.waitRedundant(90 * time.Second)
	tc.checkMajorVersion("17")
	if got, err := tc.sql(tc.ctx, tc.primary(), "SELECT to_regclass('late') IS NULL AND (SELECT count(*) FROM big) = 200000"); err != nil || got != "t" {
		t.Errorf("after the rollback: %s, %v", got, err)
	}
	tc.runUpgrade("")
	tc.waitRedundant(90 * time.Second)
	tc.checkMajorVersion("18")
	tc.runUpgrade("--finish")
	tc.waitRedundant(90 * time.Second)
}

func (tc *testCluster) runUpgrade(flags string) string {
	tc.t.Helper()
	output, err := tc.exec(tc.ctx, tc.Nodes()[1], strings.TrimSpace("pgquorum upgrade "+flags))
	tc.must(err)
	last, err := tc.exec(tc.ctx, tc.Nodes()[1], "pgquorum history | tail -1")
	tc.must(err)
	tc.t.Logf("pgquorum upgrade %s: %s\n%s", flags, output, last)
	return output
}

func (tc *testCluster) checkMajorVersion(want string) {
	tc.t.Helper()
	for _, n := range tc.Nodes() {
		if got, err := tc.sql(tc.ctx, n, majorVersionSQL); err != nil || got != want {
			tc.t.Fatalf("%s runs Postgres %s, not %s: %v", n, got, want, err)
		}
	}
}

// startUpgrade returns when pg_upgrade runs on the primary p, from Postgres 15 to 18. ended gets the outcome of the command.
func startUpgrade(t *testing.T, project string, port int) (tc *testCluster, p string, ended chan error) {
	tc = startCluster(t, clusterOptions{project: project, port: port, image: imageOf("15")})
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, "pgquorum kit")
		tc.must(err)
	}
	tc.must(tc.WithImage(imageOf("18")).Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(90 * time.Second)
	tc.checkMajorVersion("15")

	p, ended = tc.primary(), make(chan error, 1)
	go func() {
		_, err := tc.exec(tc.ctx, tc.otherNode(p), "pgquorum upgrade")
		ended <- err
	}()
	ctx, cancel := tc.withTimeout(3 * time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, "pg_upgrade to run in the election", func(ctx context.Context) error {
		_, err := tc.exec(ctx, p, "grep -l '[-]-old-datadir' /proc/[0-9]*/cmdline") // the dry run was on a standby
		return err
	}))
	return tc, p, ended
}

// TestLostInUpgrade kills the standby that is the raft leader, which loses its report. The other two accept writes, on
// the old data.
func TestLostInUpgrade(t *testing.T) {
	onlyVariants(t)
	tc, p, _ := startUpgrade(t, "pgq-lost-in-upgrade", 26391)
	st, err := tc.Status(tc.ctx, p)
	tc.must(err)
	lost := st.Leader
	if lost == p {
		lost = tc.otherNode(p)
	}
	tc.must(tc.container(lost).Kill(tc.ctx))
	left := slices.DeleteFunc(tc.standbys(p), func(n string) bool { return n == lost })[0]
	ctx, cancel := tc.withTimeout(3 * time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, "a commit on "+left, func(ctx context.Context) error {
		_, err := tc.sql(ctx, left, "SELECT pg_logical_emit_message(true, '', '') FROM txid_current()")
		return err
	}))
	tc.must(tc.container(lost).Restart(tc.ctx))
	tc.waitRedundant(3 * time.Minute)
	tc.checkMajorVersion("15")
	tc.stopAndVerify()
}

// TestUpgradeCutOff kills the primary during pg_upgrade. The others continue on the old data, and the next upgrade
// works.
func TestUpgradeCutOff(t *testing.T) {
	onlyVariants(t)
	tc, p, ended := startUpgrade(t, "pgq-cutoff", 25491)
	tc.must(tc.container(p).KillInit(tc.ctx))
	tc.waitRedundant(3 * time.Minute)
	tc.checkMajorVersion("15")
	if err := <-ended; err == nil {
		t.Error("the upgrade reported success")
	}
	tc.runUpgrade("")
	tc.waitRedundant(3 * time.Minute)
	tc.checkMajorVersion("18")
	tc.stopAndVerify()
}
