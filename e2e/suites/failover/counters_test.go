// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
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
	stallLog(tc, p)
	tc.WaitCountersNonZero(6, func(name string) bool {
		return !strings.HasPrefix(name, "pgquorum_gateway_") && name != harness.CancelledWaits && name != harness.DiscardedTransactions
	})
	tc.StopAndVerify()
}

// stallLog attaches a reader that never reads, and has Postgres log until the node drops lines. Docker stops reading the
// container's output once its own buffer is full.
func stallLog(tc *harness.Cluster, primary string) {
	unread, sink, err := os.Pipe()
	tc.Must(err)
	defer unread.Close()
	defer sink.Close()
	reader := exec.Command("docker", "attach", "--no-stdin", "--sig-proxy=false", tc.ContainerOf(primary).ID)
	reader.Stdout, reader.Stderr = sink, sink
	tc.Must(reader.Start())
	defer func() {
		_ = reader.Process.Kill()
		_ = reader.Wait() // it reports the kill
	}()

	const logOneMegabyte = "do 'begin for i in 1..250 loop raise log ''%'', repeat('' '', 4000); end loop; end'"
	tc.Eventually("the status says that the log has stalled", func(ctx context.Context) error {
		_, err := tc.SQL(ctx, primary, logOneMegabyte)
		if err == nil && len(tc.StatusDoc().Problems.With("log_stalled")) == 0 {
			return errors.New("it has no such problem")
		}
		return err
	})
}
