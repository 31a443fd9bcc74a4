// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/impair"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const hangingAnalyze = `CREATE TABLE slow WITH (autovacuum_analyze_threshold = 1000000) AS SELECT generate_series(1, 40000) i;
	CREATE FUNCTION hang(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
		$$BEGIN IF current_setting('application_name') = 'pgquorum_analyze' THEN PERFORM pg_sleep(3600); END IF; RETURN i; END$$;
	CREATE INDEX ON slow (hang(i))`

// TestDistantNodes: after a switchover, both standbys stream the new timeline at once (PROTOCOL 5.5.j, 10.1.d). The old
// primary's ANALYZE has ended before the shutdown.
func TestDistantNodes(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	c := harness.NewScenarioCluster(harness.StartCluster(t, harness.Options{}))
	c.MustSQL(c.PrimaryNode(), hangingAnalyze)
	c.Must(c.Impair(c.Ctx, impair.Out, impair.Link{Delay: 50 * time.Millisecond}))
	epoch := c.AwaitRedundancy().Epoch
	c.Must(c.KillPostmaster(c.Ctx, c.PrimaryNode()))
	_, err := c.WaitEpoch(c.Ctx, epoch)
	c.Must(err)
	old := c.AwaitRedundancy().Primary
	c.Eventually("ANALYZE hangs", func(context.Context) error {
		if n := c.MustSQL(old, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"); n != "1" {
			return fmt.Errorf("%s sessions sleep", n)
		}
		return nil
	})
	standbys := c.Standbys(old)
	target, third := standbys[0], standbys[1]
	earlier := len(harness.Logs(t, c.ContainerOf(third)))
	c.SwitchOverTo(target)
	c.AwaitRedundancy()
	before, after, _ := strings.Cut(harness.Logs(t, c.ContainerOf(old)), "received fast shutdown request")
	if !strings.Contains(before, "canceling statement due to user request") {
		t.Error("the ANALYZE went on until the shutdown")
	}
	for node, log := range map[string]string{old: after, third: harness.Logs(t, c.ContainerOf(third))[earlier:]} {
		changedTimeline := strings.Contains(log, "fetching timeline history") || strings.Contains(log, "restarted WAL streaming")
		if !strings.Contains(log, "started streaming WAL") || changedTimeline {
			t.Errorf("%s did not begin with the new timeline:\n%s", node, log)
		}
	}
	c.Must(c.Heal(c.Ctx))
	c.StopAndVerify()
}
