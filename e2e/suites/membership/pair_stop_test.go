// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPairStops stops each of two data nodes beside a witness while clients write, and then all nodes together
// (PROTOCOL 3.4.a).
func TestPairStops(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc, _ := startWithWitness(t)
	writeThroughGateway(tc)

	primary := tc.PrimaryNode()
	standby := map[string]string{"pg1": "pg2", "pg2": "pg1"}[primary]
	stopOneOfPair(tc, "standby", standby, primary)
	stopOneOfPair(tc, "primary", primary, standby)
	stopPairTogether(tc)
	tc.StopAndVerify()
}

// stopOneOfPair stops a data node, checks that the other one is left as the whole durability set, and starts the first again.
func stopOneOfPair(tc *harness.Cluster, role, node, other string) {
	tc.T.Helper()
	began := time.Now()
	tc.StopNode(node)
	if got := tc.MustSQL(other, "SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names')"); got != "f|" {
		tc.T.Fatalf("the %s has exited, and %s is not a primary that waits for nobody: %s", role, other, got)
	}
	tc.WaitForWrite()
	restartAndVerify(tc, node)
	outage, _ := tc.Ledger.Snapshot().Since(began.Add(-time.Second)).Outage()
	harness.ReportTime(tc.T, role+"-stopped", outage)
}

// stopPairTogether stops all nodes at once. The durability set stays, and so does the primary, with its unlogged rows.
func stopPairTogether(tc *harness.Cluster) {
	tc.T.Helper()
	ids := []string{tc.ContainerOf("pg1").ID, tc.ContainerOf("pg2").ID, tc.ContainerOf("pg3").ID}
	before := tc.AwaitRedundancy()
	tc.MustSQL(before.Primary, "CREATE UNLOGGED TABLE cache AS SELECT generate_series(1, 100)")
	for _, verb := range []string{"stop", "start"} {
		res, err := docker.Command(tc.Ctx, append([]string{verb}, ids...)...)
		tc.Must(err)
		tc.Must(harness.ErrorIf(res.Code != 0, "docker "+verb+": "+res.Stderr))
	}
	after := tc.AwaitRedundancy()
	if was, is := countDurabilityChanges(before), countDurabilityChanges(after); was == 0 || is != was {
		tc.T.Errorf("the history had %d changes of the durability set, and has %d: %v", was, is, after.History)
	}
	if rows := tc.MustSQL(after.Primary, "SELECT count(*) FROM cache"); rows != "100" {
		tc.T.Errorf("the unlogged table has %s of its 100 rows", rows)
	}
}

func countDurabilityChanges(st stack.Status) (n int) {
	for _, e := range st.History {
		if e.What == "change_d" {
			n++
		}
	}
	return n
}
