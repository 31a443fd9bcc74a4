// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// neverPrimary is the node with priority 0.
const neverPrimary = "pg3"

// TestMajors is a shorter TestCluster on each older major version, with one data node of priority 0.
func TestMajors(t *testing.T) {
	for i, major := range []string{"15", "17"} { // TestCluster has 18
		t.Run(major, func(t *testing.T) {
			tc := startCluster(t, clusterOptions{
				project: "pgq-" + major, port: 25331 + 10*i, image: imageOf(major),
				nodeEnv: map[string]map[string]string{neverPrimary: {"PGQUORUM_PRIORITY": "0"}},
			})
			if got, err := tc.sql(tc.ctx, tc.primary(), "select current_setting('server_version_num')::int / 10000"); err != nil || got != major {
				t.Fatalf("the server is of major %q, not %s: %v", got, major, err)
			}
			tc.runSteps([]step{
				{"formed", checkBootstrapped}, {"catch-up of a late standby", catchUp}, faultStep(killPrimary), faultStep(switchOver), faultStep(wipeStandby),
			})
			tc.stopAndVerify()
			tc.runSteps([]step{{"dumps", compareDumps}})
		})
	}
}

// TestOtherMajors takes a cluster through its life on versions for which CI has no images: formation, failover,
// backup, upgrade, rollback and restore. PGQ_MAJORS lists versions, and upgrades such as 18-19.
func TestOtherMajors(t *testing.T) {
	pairs := strings.Fields(os.Getenv("PGQ_MAJORS"))
	if len(pairs) == 0 {
		t.Skip("run by make majors")
	}
	for _, pair := range pairs {
		from, to, _ := strings.Cut(pair, "-")
		t.Run(pair, func(t *testing.T) { checkLifeOfCluster(t, from, to) })
	}
}

// checkLifeOfCluster forms a cluster on one major version, and upgrades it to another if that is not empty.
func checkLifeOfCluster(t *testing.T, from, to string) {
	port := 27101
	if to != "" { // so that an upgrade can run beside the other kind
		port += 10
	}
	s := startS3(t, "")
	tc := startCluster(t, clusterOptions{project: "pgq-major-" + from + to, port: port, image: imageOf(from), env: s.env()})
	tc.checkMajorVersion(from)
	tc.runSteps([]step{{"formed", checkBootstrapped}})
	tested := func(line string) bool { return strings.Contains(line, "; restore test passed on ") }
	tc.waitBackupStatus(tested)
	tc.addNote("backed up")
	if to != "" {
		upgradeAndUndo(tc, from, to)
		return
	}
	tc.runSteps([]step{faultStep(killPrimary), faultStep(switchOver), faultStep(wipeStandby)})
	all := tc.addNote("failed over")
	tc.stopAndVerify()
	tc.runSteps([]step{{"dumps", compareDumps}})
	tc.waitArchived(s.local)
	p := newDocShell(t, append(tc.Environ(), "NODE=pg1"))
	tc.restoreInto(func() { restoreLatest(p) }, all).checkMajorVersion(from)
}

func upgradeAndUndo(tc *testCluster, from, to string) {
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, "pgquorum kit")
		tc.must(err)
	}
	all := tc.addNote("old")
	tc.Stack = tc.WithImage(imageOf(to))
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(2 * time.Minute)
	tc.checkMajorVersion(from)
	tc.runUpgrade("")
	tc.waitRedundant(2 * time.Minute)
	tc.checkMajorVersion(to)
	for sql, want := range map[string]string{
		checkIndexesSQL: "t",
		"SELECT setting = boot_val FROM pg_settings WHERE name = 'max_locks_per_transaction'": "t",
	} {
		if got, err := tc.sql(tc.ctx, tc.primary(), sql); err != nil || got != want {
			tc.t.Errorf("after the upgrade, %s: %s, %v", sql, got, err)
		}
	}
	tc.runSteps([]step{faultStep(killPrimary)})
	tc.stopAndVerify()
	tc.waitNotesOnAllNodes(tc.addNote("new"))
	if from == "13" { // it refuses the session options of a newer node that clones it, which 14 does not
		return
	}
	tc.runUpgrade("--undo --may-lose-commits")
	tc.waitRedundant(2 * time.Minute)
	tc.checkMajorVersion(from)
	tc.waitNotesOnAllNodes(all)
}

// TestUnknownMajor: a member whose image has a Postgres that we do not know ends at once, and leaves its volume alone.
func TestUnknownMajor(t *testing.T) {
	t.Parallel()
	const script = `printf '#!/bin/sh\necho "postgres (PostgreSQL) 99.1"\n' >/usr/lib/postgresql/$PG_MAJOR/bin/postgres
		pgquorum run postgres; echo "code $?, files: $(find /var/lib/postgresql -type f | wc -l)"`
	args := slices.Concat([]string{"run", "--rm", "--network", "none", "--entrypoint", "sh"},
		memberFlags("pg1", "pg1", "-e", "POSTGRES_PASSWORD="+password, "-v", newVolume(t)+":/var/lib/postgresql"), []string{image(), "-c", script})
	res, err := docker.Command(deadline(t, time.Minute), args...)
	if err != nil || !strings.Contains(res.Stderr, "this image has Postgres 99, and this pgquorum supports Postgres 14 to ") || !strings.Contains(res.Stdout, "code 78, files: 0") {
		t.Errorf("%v\n%s%s", err, res.Stderr, res.Stdout)
	}
}
