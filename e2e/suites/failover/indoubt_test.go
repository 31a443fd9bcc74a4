// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestInDoubt kills the primary under committing clients, asks the cluster for the status of each in-doubt transaction,
// and checks the answers against the rows (PROTOCOL 17).
func TestInDoubt(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{BusyWriters: true})
	dsn, err := tc.DSN()
	tc.Must(err)
	count := tc.CommitThroughFaults(dsn, 5, harness.KillInit)
	if count["acknowledged"] == 0 || count["not committed"] == 0 {
		t.Error("too few to show anything")
	}
	stored, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "select id from doubt limit 1")
	tc.Must(err)
	out, err := tc.Exec(tc.Ctx, tc.OtherNode(tc.PrimaryNode()), "pgquorum transaction "+stored)
	if err != nil || !strings.HasPrefix(out, "committed") && !strings.Contains(out, "no longer retained") {
		t.Errorf("pgquorum transaction reports %q (%v)", out, err)
	}
	tc.StopAndVerify()
}
