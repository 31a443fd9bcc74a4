// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOnlyUpgradedDataLeft loses both standbys while pg_upgrade runs. The primary recovers with every commit (PROTOCOL 20.10).
func TestOnlyUpgradedDataLeft(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc, p, _ := startUpgrade(t)
	tc.KillNodes(tc.Standbys(p)...)
	tc.WaitOutput(p, "pgquorum recover", "with the data that it has upgraded", 0)
	tc.RunRecover(p)
	if got, err := tc.SQL(tc.Ctx, p, harness.MajorVersionSQL); err != nil || got != "18" {
		t.Fatalf("it runs Postgres %s: %v", got, err)
	}
	tc.StopAndVerify()
}

// checkDumpsLoad drops a table, and brings it back from a dump of the past and from one of the present.
func checkDumpsLoad(tc *harness.Cluster, backups bucket.Bucket) {
	want := tc.AddNote("dumped")
	tc.WaitArchived(backups)
	for _, dump := range []string{"pgquorum dump --at latest", "pgquorum dump"} {
		tc.ExecOnPrimary(dump + " -t notes >/tmp/notes.sql && pgquorum psql -1 -v ON_ERROR_STOP=1 -c 'DROP TABLE notes' -f /tmp/notes.sql")
		tc.WaitNotesOnAllNodes(want)
	}
}

// TestUpgradeWithBackups loads dumps into data that is older than the image, fails at each standby's own setting, cancels a
// dry run, and then upgrades. The backups of the old version have its last commit, and the statistics are collected.
func TestUpgradeWithBackups(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartCluster(t, harness.Options{Image: harness.ImageOf(t, "15"), Env: s.Env()})
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, "pgquorum kit")
		tc.Must(err)
	}
	tc.Must(tc.WithImage(harness.ImageOf(t, "18")).Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	p, old := tc.PrimaryNode(), s.Folders(tc)[0]
	checkDumpsLoad(tc, s.Local)
	tc.WaitOutput(p, "pgquorum upgrade --cancel", "no upgrade is in progress", 1)
	for _, n := range tc.Standbys(p) { // only one of them copies its data
		_, err := tc.SQL(tc.Ctx, n, "alter system set vacuum_defer_cleanup_age = 1") // it is gone since 16
		tc.Must(err)
		tc.CheckOutput(p, 1, "pgquorum upgrade", "does not start with your settings on "+n)
		_, err = tc.SQL(tc.Ctx, n, "alter system reset vacuum_defer_cleanup_age")
		tc.Must(err)
		tc.WaitOutput(p, `ls -d "$PGDATA".* | wc -l | grep -x 0`, "0", 0)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := tc.Exec(tc.Ctx, p, "pgquorum upgrade")
		ended <- err
	}()
	tc.WaitOutput(p, "pgquorum status", "does a dry run", 0)
	tc.RunUpgrade("--cancel")
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "an operator cancelled it") {
		t.Fatalf("the cancelled command: %v", err)
	}
	for _, n := range tc.Nodes() {
		tc.WaitOutput(n, `ls -d "$PGDATA".* | wc -l | grep -x 0`, "0", 0)
	}
	tc.CheckMajorVersion("15")

	tc.RunUpgrade("")
	tc.CheckLogged(p, "all wal is archived")
	tc.AwaitRedundancy()
	tc.Eventually("the statistics are collected", func(ctx context.Context) error {
		done, err := tc.SQL(ctx, tc.PrimaryNode(), "select exists (select from pg_stats where tablename = 'hook') and shobj_description('pgquorum_local'::regrole, 'pg_authid') is null")
		return harness.ErrorIf(err != nil || done != "t", "not yet")
	})
	tc.StopAndVerify()
	if text := tc.ExecOnPrimary("pgquorum backups"); !strings.Contains(text, old+": cluster pgquorum, Postgres 15") {
		t.Errorf("the backups:\n%s", text)
	}
}
