// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"context"
	"fmt"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestCheckPatroni runs Debian's Nagios plugin for Patroni against a healthy and a degraded cluster.
func TestCheckPatroni(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const ok, warning, critical = 0, 1, 2
	image := debianImage(t, "localhost/check-patroni", "check-patroni", "sleep")
	tc := harness.StartIdleCluster(t, harness.Options{})
	nagios := harness.StartContainer(t, docker.Options{Image: image, Flags: []string{"--init", "--network", tc.Project() + "_default"}, Args: []string{"infinity"}})
	expect := func(want int, node string, checks ...string) {
		t.Helper()
		for _, check := range checks {
			tc.Eventually(fmt.Sprintf("%s on %s to exit with %d", check, node, want), func(ctx context.Context) error {
				res, err := nagios.Exec(ctx, "sh", "-c", "PATH=$PATH:/usr/lib/nagios/plugins check_patroni -e http://"+node+":8008 "+check)
				if err != nil {
					return err
				}
				return harness.ErrorIf(res.Code != want || res.Stdout == "", res.Stdout+res.Stderr) // bad usage exits with 2 too
			})
		}
	}
	const replicas, members = "cluster_has_replica -w 2: -c 1: --max-lag 16MB", "cluster_node_count --healthy-warning 3: --healthy-critical 2:"
	primary := tc.PrimaryNode()
	standbys := tc.Standbys(primary)
	expect(ok, primary, replicas, members, "node_is_primary", "node_is_leader", "node_is_alive", "node_is_pending_restart", "cluster_is_in_maintenance", "cluster_has_scheduled_action")
	expect(ok, standbys[0], replicas+" --sync-critical 1:", "cluster_has_leader", "node_is_replica --is-sync")
	expect(critical, standbys[0], "node_is_primary")

	tc.KillNodes(standbys[1])
	expect(warning, primary, replicas, members)
	tc.KillNodes(primary)
	expect(critical, standbys[0], "cluster_has_leader", replicas, members)
}
