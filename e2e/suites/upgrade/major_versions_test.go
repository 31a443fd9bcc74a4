// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOtherMajors takes a cluster through its life on versions for which CI has no images: formation, failover,
// backup, upgrade, rollback and restore. PGQ_MAJORS lists versions, and upgrades such as 18-19.
func TestOtherMajors(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	pairs := harness.MajorVersions("19 18-19 13 13-18")
	for _, pair := range pairs {
		from, to, _ := strings.Cut(pair, "-")
		t.Run(pair, func(t *testing.T) { checkLifeOfCluster(t, from, to) })
	}
}

// checkLifeOfCluster forms a cluster on one major version, and upgrades it to another if that is not empty.
func checkLifeOfCluster(t *testing.T, from, to string) {
	s := harness.StartS3(t, "")
	tc := harness.StartCluster(t, harness.Options{Image: harness.ImageOf(t, from), Env: s.Env()})
	tc.CheckMajorVersion(from)
	harness.CheckBootstrapped(tc)
	tested := func(line string) bool { return strings.Contains(line, "; restore test passed on ") }
	tc.WaitBackupStatus(tested)
	tc.AddNote("backed up")
	if to != "" {
		upgradeAndUndo(tc, from, to)
		return
	}
	tc.RunFault(harness.KillPrimary)
	tc.RunFault(harness.SwitchOver)
	tc.RunFault(harness.WipeStandby)
	all := tc.AddNote("failed over")
	tc.StopAndVerify()
	harness.CompareDumps(tc)
	tc.WaitArchived(s.Local)
	p := harness.NewDocShell(t, append(tc.Environ(), "NODE=pg1"))
	tc.RestoreInto(func() { harness.RestoreLatest(p) }, all).CheckMajorVersion(from)
}

func upgradeAndUndo(tc *harness.Cluster, from, to string) {
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, "pgquorum kit")
		tc.Must(err)
	}
	all := tc.AddNote("old")
	tc.Stack = tc.WithImage(harness.ImageOf(tc.T, to))
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	tc.CheckMajorVersion(from)
	tc.RunUpgrade("")
	tc.AwaitRedundancy()
	tc.CheckMajorVersion(to)
	for sql, want := range map[string]string{
		harness.CheckIndexesSQL: "t",
		"SELECT setting = boot_val FROM pg_settings WHERE name = 'max_locks_per_transaction'": "t",
	} {
		if got, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), sql); err != nil || got != want {
			tc.T.Errorf("after the upgrade, %s: %s, %v", sql, got, err)
		}
	}
	tc.RunFault(harness.KillPrimary)
	tc.StopAndVerify()
	tc.WaitNotesOnAllNodes(tc.AddNote("new"))
	if from == "13" { // it refuses the session options of a newer node that clones it, which 14 does not
		return
	}
	tc.RunUpgrade("--undo --may-lose-commits")
	tc.AwaitRedundancy()
	tc.CheckMajorVersion(from)
	tc.WaitNotesOnAllNodes(all)
}

// TestUnknownMajor: a member whose image has a Postgres that we do not know ends at once, and leaves its volume alone.
func TestUnknownMajor(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const script = `printf '#!/bin/sh\necho "postgres (PostgreSQL) 99.1"\n' >/usr/lib/postgresql/$PG_MAJOR/bin/postgres
		pgquorum run postgres; echo "code $?, files: $(find /var/lib/postgresql -type f | wc -l)"`
	args := slices.Concat([]string{"run", "--rm", "--network", "none", "--entrypoint", "sh"},
		harness.MemberFlags("pg1", "pg1", "-e", "POSTGRES_PASSWORD="+harness.Password, "-v", harness.NewVolume(t)+":/var/lib/postgresql"), []string{harness.Image(), "-c", script})
	res, err := docker.Command(harness.Deadline(t, harness.HangTimeout), args...)
	if err != nil || !strings.Contains(res.Stderr, "this image has Postgres 99, and this pgquorum supports Postgres 14 to ") || !strings.Contains(res.Stdout, "code 78, files: 0") {
		t.Errorf("%v\n%s%s", err, res.Stderr, res.Stdout)
	}
}
