// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/impair"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBenchDistance prints how many round trips between the nodes a commit and a change of primary take. The gateway and its
// client are close to all of them.
func TestBenchDistance(t *testing.T) {
	needs.Declare(t, needs.Root)
	const far = 100 * time.Millisecond
	tc := harness.StartIdleCluster(t, harness.Options{})
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.Must(tc.WaitGateway(tc.Ctx))
	c := harness.NewScenarioCluster(tc)
	table := fmt.Sprintf("%-12s %8s %8s %12s\n", "", "near ms", "far ms", "round trips")
	for _, row := range []struct {
		name    string
		measure func() time.Duration
	}{
		{"commit", func() time.Duration { return commitTime(tc) }},
		{"switchover", func() time.Duration { return gatewayOutage(tc, harness.Fault{Inject: harness.InjectSwitchover}) }},
		{"crash", func() time.Duration {
			return gatewayOutage(tc, harness.Fault{Inject: injectCrash})
		}},
	} {
		took := map[time.Duration][]time.Duration{}
		for range harness.Rounds(t, 5) {
			for _, roundTrip := range []time.Duration{0, far} {
				tc.Must(c.Impair(tc.Ctx, impair.Out, impair.Link{Delay: roundTrip / 2}))
				took[roundTrip] = append(took[roundTrip], row.measure())
				tc.Must(c.Heal(tc.Ctx))
			}
		}
		a, b := stats.Median(took[0]), stats.Median(took[far])
		t.Logf("%s: %v", row.name, took)
		table += fmt.Sprintf("%-12s %8d %8d %12.1f\n", row.name, a.Milliseconds(), b.Milliseconds(), float64(b-a)/float64(far))
	}
	t.Logf("medians with round trips of 0 and %s\n%s", far, table)
}

func injectCrash(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
	return nil, tc.KillPostmaster(ctx, tc.PrimaryNode())
}

func commitTime(tc *harness.Cluster) time.Duration {
	tps, err := parseTPS(tc.ExecOnPrimary(`echo "select pg_logical_emit_message(true, 'bench', '')" | pgbench -U postgres -n -f - -t 20 postgres`))
	tc.Must(err)
	return time.Duration(float64(time.Second) / tps)
}
