// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/impair"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func TestDoctorFindsLostPackets(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	c := harness.NewScenarioCluster(harness.StartCluster(t, harness.Options{}))
	primary := c.PrimaryNode()
	standby := c.OtherNode(primary)
	c.Must(c.Impair(c.Ctx, impair.Out, impair.Link{MTU: 1400}, standby))
	for _, node := range []string{standby, primary} {
		if out, err := c.Exec(c.Ctx, node, "pgquorum doctor"); err == nil || !strings.Contains(out, "large packets to or from") {
			t.Errorf("on %s: %v\n%s", node, err, out)
		}
	}
	c.Must(c.Heal(c.Ctx))
	c.AwaitRedundancy()
	c.StopAndVerify()
}
