// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestManual runs a cluster with PGQUORUM_FAILOVER=manual: the primary changes only on an operator's command, and
// whenever the cluster waits for one it names the command.
func TestManual(t *testing.T) {
	tc := startCluster(t, clusterOptions{
		project: "pgq-manual", port: 25461, env: map[string]string{"PGQUORUM_FAILOVER": "manual"}, args: []string{"-c", "fsync=on"},
	})
	tc.runSteps([]step{
		{"a crash of postgres", manualCrash},
		{"the container of the primary is gone", manualGone},
		{"a planned stop, and resume", manualStop},
		{"settings that keep the other nodes out", blockingSettings},
		{"a non-member acknowledges commits", impersonateStandby},
		{"an acknowledgement is forged", forgeAcknowledgement},
		{"every counter moves", checkCounters},
	})
	tc.stopAndVerify()
	tc.runSteps([]step{{"another port, and the whole stack stopped", manualPort}})
}

// manualCrash: without automatic failover, Postgres is restarted in place.
func manualCrash(tc *testCluster) {
	before := tc.waitRedundant(time.Minute)
	tc.must(tc.killPostmaster(tc.ctx, before.Primary))
	tc.waitForWrite()
	if now := tc.waitRedundant(time.Minute); now.Primary != before.Primary || now.Epoch != before.Epoch {
		tc.t.Fatalf("%s of epoch %d has become %s of epoch %d", before.Primary, before.Epoch, now.Primary, now.Epoch)
	}
}

// manualGone: the status and health of a surviving node name the command that promotes another node. It works on any
// node.
func manualGone(tc *testCluster) {
	before := tc.waitRedundant(time.Minute)
	c := tc.container(before.Primary)
	tc.must(c.Kill(tc.ctx))
	left := tc.standbys(before.Primary)
	tc.waitRemedy(left[0], "pgquorum switchover [NODE]")
	if now, err := tc.AnyStatus(tc.ctx); err != nil || now.Epoch != before.Epoch || now.Primary != "" {
		tc.t.Fatalf("it failed over by itself: primary %q in epoch %d after %d, %v", now.Primary, now.Epoch, before.Epoch, err)
	}
	// The kill may leave one standby a commit ahead, and the operator's choice only breaks a tie (PROTOCOL 5.4.b).
	behind, err := tc.isBehind(tc.ctx, left[1], left[0])
	if tc.must(err); behind {
		left[0], left[1] = left[1], left[0]
	}
	for i, n := range left { // the second is refused: the target is already the primary
		if _, err := tc.exec(tc.ctx, n, "pgquorum switchover "+left[1]); (err == nil) != (i == 0) {
			tc.t.Fatalf("switchover to %s, given on %s: %v", left[1], n, err)
		}
	}
	tc.waitForWrite()
	if p := tc.primary(); p != left[1] {
		tc.t.Errorf("%s was asked for, and %s is the primary", left[1], p)
	}
	tc.must(c.Restart(tc.ctx)) // the next step waits for it
}

// manualStop: a planned stop does not move the primary either. `pgquorum resume` turns automatic failover on.
func manualStop(tc *testCluster) {
	before := tc.waitRedundant(time.Minute)
	c := tc.container(before.Primary)
	_, err := c.Stop(tc.ctx, 20*time.Second)
	tc.must(err)
	n := tc.otherNode(before.Primary)
	tc.waitRemedy(n, "pgquorum resume")
	_, err = tc.exec(tc.ctx, n, "pgquorum resume")
	tc.must(err)
	tc.waitForWrite()
	tc.must(c.Restart(tc.ctx))
	tc.waitSettled("automatic failover is on", time.Minute)
	_, err = tc.exec(tc.ctx, n, "pgquorum pause && pgquorum status | grep PAUSED")
	tc.must(err)
}

// manualPort changes the port with ALTER SYSTEM, and restarts all nodes while failover is paused.
func manualPort(tc *testCluster) {
	before := tc.waitRedundant(time.Minute)
	for _, n := range tc.Nodes() {
		_, err := tc.sql(tc.ctx, n, "alter system set port = 5433")
		tc.must(err)
	}
	_, err := tc.Compose(tc.ctx, "stop")
	tc.must(err)
	_, err = tc.Compose(tc.ctx, "start")
	tc.must(err)
	if now := tc.waitRedundant(time.Minute); now.Primary != before.Primary || now.Epoch != before.Epoch {
		tc.t.Errorf("%s of epoch %d has become %s of epoch %d", before.Primary, before.Epoch, now.Primary, now.Epoch)
	}
	if got, err := tc.exec(tc.ctx, before.Primary, "psql -XAt -U postgres -p 5433 -c 'select count(*) from pg_stat_replication'"); err != nil || got != "2" {
		tc.t.Errorf("on port 5433: %s, %v", got, err)
	}
}

// waitRemedy waits until a node's status and health, and some node's log, name the command.
func (tc *testCluster) waitRemedy(node, command string) {
	tc.t.Helper()
	tc.waitOutput(node, "pgquorum status --json || true", command, 0)
	tc.waitOutput(node, "pgquorum health", command, 0)
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "a log to name "+command, func(ctx context.Context) error {
		if !strings.Contains(tc.Logs(ctx), command) {
			return errors.New("none does")
		}
		return nil
	}))
}

// blockingSettings: a standby whose settings would block replication from it streams like any other. The status must
// warn before it is promoted (PROTOCOL 12.2.d).
func blockingSettings(tc *testCluster) {
	p := tc.primary()
	s := tc.standbys(p)[0]
	alter := func(how string) {
		_, err := tc.sql(tc.ctx, s, "alter system "+how)
		tc.must(err)
	}
	alter("set ssl = off")
	tc.waitOutput(p, "pgquorum status | cat", "the setting ssl = off keeps the other nodes from connecting to this Postgres", 0)
	alter("set ssl = on") // without a certificate of the user's
	alter("set listen_addresses = 'localhost'")
	tc.waitOutput(p, "pgquorum status | cat", "the setting listen_addresses = 'localhost' keeps", 0)
	tc.waitOutput(p, "pgquorum status | cat", "redundant no", 0)
	tc.waitOutput(p, "pgquorum switchover "+s, "other nodes could not follow it", 1)
	alter("reset listen_addresses")
	tc.waitRedundant(time.Minute)
	_, err := docker.Command(tc.ctx, "restart", tc.container(s).ID)
	tc.must(err)
	tc.waitOutput(s, `psql -U postgres -Atc 'show ssl_cert_file'`, "/pg/server.crt", 0)
	alter("reset ssl")
	tc.waitRedundant(time.Minute)
}

// checkCounters: each counter in docs/reference/metrics.md is non-zero on some node. TestGatewayOfNode covers those of gateways;
// TestCluster and TestWaits cover those of commits that may be lost.
func checkCounters(tc *testCluster) {
	p := tc.primary()
	for _, n := range tc.Nodes() { // reverted within a second, also on standbys
		_, err := tc.sql(tc.ctx, n, "alter system set fsync = off")
		tc.must(err)
		tc.waitOutput(n, `grep -c fsync "$PGDATA"/postgresql.auto.conf`, "0", 1)
	}
	_, err := tc.exec(tc.ctx, p, "exec 3<>/dev/tcp/127.0.0.1/7432 && echo hello >&3") // an unauthenticated client
	tc.must(err)
	tc.waitCountersNonZero(6, func(name string) bool {
		return !strings.HasPrefix(name, "pgquorum_gateway_") && name != cancelledWaits && name != discardedTransactions
	})
}
