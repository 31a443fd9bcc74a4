// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPrimaryFaults ends or freezes the primary in each way. Afterwards the cluster is redundant again, and every acknowledged
// row is on every node exactly once.
func TestPrimaryFaults(t *testing.T) {
	shared := shareWithTablespace(t)
	shared.RunFaults(harness.KillPrimary, harness.KillPostmaster, harness.SwitchOver, harness.PausePrimary, harness.StopPrimary, harness.KillInit)
	shared.Finish(harness.CompareDumps)
}

// TestStandbyFaults: the loss of a standby does not move the primary.
func TestStandbyFaults(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := shareWithTablespace(t)
	shared.RunFaults(harness.KillStandby, harness.KillLeader, harness.WipeStandby)
	shared.Finish(harness.CompareDumps)
}

// TestFaultsOfAllNodes ends all nodes at once.
func TestFaultsOfAllNodes(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := shareWithTablespace(t)
	shared.RunFaults(harness.StopAll, harness.KillAll)
	shared.Finish(harness.CompareDumps)
}

// TestMajors runs the main faults on each older major version, with one data node of priority 0.
func TestMajors(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Matrix)
	for _, major := range harness.Sample(1, []string{"15", "17"}) {
		t.Run(major, func(t *testing.T) {
			shared := harness.ShareFunc(t, func() *harness.Cluster {
				tc := harness.StartCluster(t, harness.Options{
					BusyWriters: true, Image: harness.ImageOf(t, major), NodeEnv: map[string]map[string]string{neverPrimary: {"PGQUORUM_PRIORITY": "0"}},
				})
				tc.CheckMajorVersion(major)
				harness.CheckBootstrapped(tc)
				return tc
			})
			shared.Run("catch-up of a late standby", catchUp)
			shared.RunFaults(harness.KillPrimary, harness.SwitchOver, harness.WipeStandby)
			shared.Finish(harness.CompareDumps)
		})
	}
}

// shareWithTablespace shares a cluster with a tablespace, which every rewind and clone must carry along.
func shareWithTablespace(t *testing.T) *harness.SharedCluster {
	return harness.ShareFunc(t, func() *harness.Cluster {
		tc := harness.StartCluster(t, harness.Options{BusyWriters: true})
		tc.CreateTablespace(tc.PrimaryNode(), "kept", "/var/lib/postgresql/kept", time.Minute)
		tc.WaitSettled("with a tablespace")
		return tc
	})
}

// neverPrimary is the node with priority 0.
const neverPrimary = "pg3"
