// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/impair"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestResentSegmentIsNoFault: both standbys connect again over a narrow link, and are sent 3 MB that they have. Commits wait for
// that, and the primary must stay (PROTOCOL 5.1.e).
func TestResentSegmentIsNoFault(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc := harness.StartCluster(t, harness.Options{})
	before := tc.AwaitRedundancy()
	c, primary := harness.NewScenarioCluster(tc), before.Primary
	defer func() { c.Must(c.Heal(c.Ctx)) }()
	c.MustSQL(primary, "select pg_switch_wal()")
	end := c.MustSQL(primary, "select pg_logical_emit_message(true, 'load', repeat('x', 3000000))")
	tc.WaitReplayed(primary, end)

	c.Must(c.Impair(c.Ctx, impair.Out, impair.Link{Kbit: 2000}))
	began := time.Now()
	c.WaitForWrite()
	c.MustSQL(primary, "select pg_terminate_backend(pid, 60000) from pg_stat_replication")
	c.WaitForWrite()
	gap, _ := c.Ledger.Snapshot().Since(began).Outage()
	epoch, err := c.Epoch(c.Ctx)
	if c.Must(err); epoch != before.Epoch {
		t.Fatalf("the primary has changed:\n%s", c.ExecOnPrimary("pgquorum history"))
	}
	if t.Logf("commits waited for %s", gap.Round(time.Millisecond)); gap < cluster.StuckDeadline+2*cluster.StatusFresh {
		t.Fatal("that is too short for a stall: the test shows nothing")
	}
	c.Must(c.Heal(c.Ctx))
	tc.StopAndVerify()
}
