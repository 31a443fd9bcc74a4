// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"
)

// TestOnlyUpgradedDataLeft loses both standbys while pg_upgrade runs. The primary recovers with every commit (PROTOCOL 20.10).
func TestOnlyUpgradedDataLeft(t *testing.T) {
	onlyVariants(t)
	tc, p, _ := startUpgrade(t, "pgq-upgraded-left", 27171)
	tc.killNodes(tc.standbys(p)...)
	tc.waitOutput(p, "pgquorum recover", "with the data that it has upgraded", 0)
	tc.runRecover(p)
	if got, err := tc.sql(tc.ctx, p, majorVersionSQL); err != nil || got != "18" {
		t.Fatalf("it runs Postgres %s: %v", got, err)
	}
	tc.stopAndVerify()
}

// TestUpgradeWithBackups fails at each standby's own setting, cancels a dry run, and then upgrades. The backups of the old
// version have its last commit, and the statistics are collected.
func TestUpgradeWithBackups(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	tc := startCluster(t, clusterOptions{project: "pgq-upgrade-backups", port: 27181, image: imageOf("15"), env: s.env()})
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, "pgquorum kit")
		tc.must(err)
	}
	tc.must(tc.WithImage(imageOf("18")).Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(90 * time.Second)
	p, old := tc.primary(), s.folders(tc)[0]
	tc.waitOutput(p, "pgquorum upgrade --cancel", "no upgrade is in progress", 1)
	for _, n := range tc.standbys(p) { // only one of them copies its data
		_, err := tc.sql(tc.ctx, n, "alter system set vacuum_defer_cleanup_age = 1") // it is gone since 16
		tc.must(err)
		tc.checkOutput(p, 1, "pgquorum upgrade", "does not start with your settings on "+n)
		_, err = tc.sql(tc.ctx, n, "alter system reset vacuum_defer_cleanup_age")
		tc.must(err)
		tc.waitOutput(p, `ls -d "$PGDATA".* | wc -l | grep -x 0`, "0", 0)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := tc.exec(tc.ctx, p, "pgquorum upgrade")
		ended <- err
	}()
	tc.waitOutput(p, "pgquorum status", "does a dry run", 0)
	tc.runUpgrade("--cancel")
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "an operator cancelled it") {
		t.Fatalf("the cancelled command: %v", err)
	}
	for _, n := range tc.Nodes() {
		tc.waitOutput(n, `ls -d "$PGDATA".* | wc -l | grep -x 0`, "0", 0)
	}
	tc.checkMajorVersion("15")

	tc.runUpgrade("")
	tc.checkLogged(p, "all wal is archived")
	tc.waitRedundant(2 * time.Minute)
	tc.eventually("the statistics are collected", func(ctx context.Context) error {
		done, err := tc.sql(ctx, tc.primary(), "select exists (select from pg_stats where tablename = 'hook') and shobj_description('pgquorum_local'::regrole, 'pg_authid') is null")
		return errorIf(err != nil || done != "t", "not yet")
	})
	tc.stopAndVerify()
	if text := tc.execOnPrimary("pgquorum backups"); !strings.Contains(text, old+": cluster pgquorum, Postgres 15") {
		t.Errorf("the backups:\n%s", text)
	}
}
