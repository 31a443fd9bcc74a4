// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// fileChurn writes, replaces and shortens files all the time, and goes on after the errors of a failover.
const fileChurn = `pgbench -i -q -I dtGvp || exit
while :; do pgbench -n -N -c 2 -R 40 -T 10 || sleep 1; done &
while sleep 4; do
	psql -qv ON_ERROR_STOP=1 -c 'vacuum full pgbench_accounts, pg_class' -c 'truncate pgbench_history' \
		-c 'insert into pgbench_history (aid) select -generate_series(1, 10000)' -c 'delete from pgbench_history' \
		-c 'vacuum pgbench_history' -c checkpoint && echo rewritten
done`

// TestSoakScrub: scrubs that follow each other for PGQ_CHAOS_HOURS take no page that is being written for damage.
func TestSoakScrub(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	length := soakLength(t)
	tc := harness.StartCluster(t, harness.Options{
		Minutes: 15 + int(length.Minutes()), Env: map[string]string{"PGQUORUM_SCRUB": "1s"},
		Args: []string{"-c", "shared_buffers=4MB"}, // so that changed pages reach the files at once
	})
	tc.CreateColdTable("photos", tc.Nodes()...)
	load := harness.StartContainer(t, docker.Options{Args: []string{"bash", "-c", fileChurn}, Env: clientEnv(tc), Flags: []string{"--network", tc.Project() + "_default"}})
	harness.WaitLog(t, load, "rewritten", 1) // its initialization would not survive a failover
	count := func(c docker.Container, text string) int { return strings.Count(harness.Logs(t, c), text) }
	const scrubbed, alarm = "all pages were read", "a page is damaged"
	faults, rounds := []harness.Fault{harness.KillInit, harness.SwitchOver, harness.KillPostmaster}, 0
	for period := harness.Deadline(t, length); period.Err() == nil; rounds++ {
		tc.RunFault(faults[rounds%len(faults)])
		for _, node := range tc.Nodes() {
			c := tc.ContainerOf(node)
			harness.WaitLog(t, load, "rewritten", count(load, "rewritten")+2)
			harness.WaitLog(t, load, "tps = ", count(load, "tps = ")+1)
			if harness.WaitLog(t, c, scrubbed, count(c, scrubbed)+1); count(c, alarm) > 0 {
				t.Fatalf("%s has raised a false alarm", node)
			}
		}
	}
	for _, node := range tc.Nodes() {
		t.Logf("%s: %d scrubs beside %d rewrites and %d changes of primary", node, count(tc.ContainerOf(node), scrubbed), count(load, "rewritten"), rounds)
	}
	tc.Must(load.Kill(tc.Ctx))
	tc.ExecOnPrimary("pgquorum verify")
	tc.StopAndVerify()

	standby := tc.OtherNode(tc.PrimaryNode()) // these scrubs do raise a true alarm
	tc.Damage(standby, "photos", harness.ChangedByte)
	harness.WaitLog(t, tc.ContainerOf(standby), alarm, 1)
}

// clientEnv leads libpq to the primary, from the cluster's network.
func clientEnv(tc *harness.Cluster) []string {
	password, err := tc.Password()
	tc.Must(err)
	return []string{
		"PGHOST=" + strings.Join(tc.Nodes(), ","), "PGTARGETSESSIONATTRS=read-write", "PGCONNECT_TIMEOUT=5",
		"PGUSER=postgres", "PGPASSWORD=" + password,
	}
}
