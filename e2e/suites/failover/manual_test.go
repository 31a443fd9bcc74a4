// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestManualFailover runs a cluster with PGQUORUM_FAILOVER=manual: the primary changes only on an operator's command, and
// whenever the cluster waits for one it names the command.
func TestManualFailover(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := harness.Share(t, manualFailover())
	shared.Run("a crash of postgres", manualCrash)
	shared.Run("the container of the primary is gone", manualGone)
	shared.Run("a planned stop, and resume", manualStop)
	shared.Finish()
}

func manualFailover() harness.Options {
	return harness.Options{Env: map[string]string{"PGQUORUM_FAILOVER": "manual"}, Args: []string{"-c", "fsync=on"}}
}

// manualCrash: without automatic failover, Postgres is restarted in place.
func manualCrash(tc *harness.Cluster) {
	before := tc.AwaitRedundancy()
	tc.Must(tc.KillPostmaster(tc.Ctx, before.Primary))
	tc.WaitForWrite()
	if now := tc.AwaitRedundancy(); now.Primary != before.Primary || now.Epoch != before.Epoch {
		tc.T.Fatalf("%s of epoch %d has become %s of epoch %d", before.Primary, before.Epoch, now.Primary, now.Epoch)
	}
}

// manualGone: the status and health of a surviving node name the command that promotes another node. It works on any
// node.
func manualGone(tc *harness.Cluster) {
	before := tc.AwaitRedundancy()
	c := tc.ContainerOf(before.Primary)
	tc.Must(c.Kill(tc.Ctx))
	left := tc.Standbys(before.Primary)
	waitRemedy(tc, left[0], "pgquorum switchover [NODE]")
	if now, err := tc.AnyStatus(tc.Ctx); err != nil || now.Epoch != before.Epoch || now.Primary != "" {
		tc.T.Fatalf("it failed over by itself: primary %q in epoch %d after %d, %v", now.Primary, now.Epoch, before.Epoch, err)
	}
	// The kill may leave one standby a commit ahead, and the operator's choice only breaks a tie (PROTOCOL 5.4.b).
	behind, err := tc.IsBehind(tc.Ctx, left[1], left[0])
	if tc.Must(err); behind {
		left[0], left[1] = left[1], left[0]
	}
	for i, n := range left { // the second is refused: the target is already the primary
		if _, err := tc.Exec(tc.Ctx, n, "pgquorum switchover "+left[1]); (err == nil) != (i == 0) {
			tc.T.Fatalf("switchover to %s, given on %s: %v", left[1], n, err)
		}
	}
	tc.WaitForWrite()
	if p := tc.PrimaryNode(); p != left[1] {
		tc.T.Errorf("%s was asked for, and %s is the primary", left[1], p)
	}
	tc.Must(c.Restart(tc.Ctx))
}

// manualStop: a planned stop does not move the primary either. `pgquorum resume` turns automatic failover on.
func manualStop(tc *harness.Cluster) {
	before := tc.AwaitRedundancy()
	c := tc.ContainerOf(before.Primary)
	_, err := c.Stop(tc.Ctx, 20*time.Second)
	tc.Must(err)
	n := tc.OtherNode(before.Primary)
	waitRemedy(tc, n, "pgquorum resume")
	_, err = tc.Exec(tc.Ctx, n, "pgquorum resume")
	tc.Must(err)
	tc.WaitForWrite()
	tc.Must(c.Restart(tc.Ctx))
	tc.WaitSettled("automatic failover is on")
	_, err = tc.Exec(tc.Ctx, n, "pgquorum pause && pgquorum status | grep PAUSED")
	tc.Must(err)
}

// TestPortChange changes the port with ALTER SYSTEM, and restarts all nodes while failover is paused.
func TestPortChange(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, manualFailover())
	before := tc.AwaitRedundancy()
	for _, n := range tc.Nodes() {
		_, err := tc.SQL(tc.Ctx, n, "alter system set port = 5433")
		tc.Must(err)
	}
	_, err := tc.Compose(tc.Ctx, "stop")
	tc.Must(err)
	_, err = tc.Compose(tc.Ctx, "start")
	tc.Must(err)
	if now := tc.AwaitRedundancy(); now.Primary != before.Primary || now.Epoch != before.Epoch {
		t.Errorf("%s of epoch %d has become %s of epoch %d", before.Primary, before.Epoch, now.Primary, now.Epoch)
	}
	if got, err := tc.Exec(tc.Ctx, before.Primary, "psql -XAt -U postgres -p 5433 -c 'select count(*) from pg_stat_replication'"); err != nil || got != "2" {
		t.Errorf("on port 5433: %s, %v", got, err)
	}
}

// waitRemedy waits until a node's status and health, and some node's log, name the command.
func waitRemedy(tc *harness.Cluster, node, command string) {
	tc.T.Helper()
	tc.WaitOutput(node, "pgquorum status --json || true", command, 0)
	tc.WaitOutput(node, "pgquorum health", command, 0)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "a log to name "+command, func(ctx context.Context) error {
		if !strings.Contains(tc.Logs(ctx), command) {
			return errors.New("none does")
		}
		return nil
	}))
}
