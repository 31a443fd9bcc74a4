// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestCounters: each counter in docs/reference/metrics.md is non-zero on some node. TestGatewayOfNode covers those of gateways;
// TestRejoin and TestWaits cover those of commits that may be lost.
func TestCounters(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartCluster(t, manualFailover())
	manualCrash(tc)
	tc.RunFault(harness.SwitchOver)
	impersonateStandby(tc)
	forgeAcknowledgement(tc)
	tc.AwaitRedundancy()
	p := tc.PrimaryNode()
	for _, n := range tc.Nodes() { // reverted within a second, also on standbys
		_, err := tc.SQL(tc.Ctx, n, "alter system set fsync = off")
		tc.Must(err)
		tc.WaitOutput(n, `grep -c fsync "$PGDATA"/postgresql.auto.conf`, "0", 1)
	}
	_, err := tc.Exec(tc.Ctx, p, "exec 3<>/dev/tcp/127.0.0.1/7432 && echo hello >&3") // an unauthenticated client
	tc.Must(err)
	tc.WaitCountersNonZero(6, func(name string) bool {
		return !strings.HasPrefix(name, "pgquorum_gateway_") && name != harness.CancelledWaits && name != harness.DiscardedTransactions
	})
	tc.StopAndVerify()
}
