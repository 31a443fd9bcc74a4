// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// A probe weighs most on the smallest writes. The second has a result, which takes a packet of its own.
const insertScript, returningScript = "-f/tmp/insert", "-f/tmp/returning"

// TestBenchOutcomes compares two gateways of one cluster, with PGQUORUM_GATEWAY_OUTCOMES on and off.
func TestBenchOutcomes(t *testing.T) {
	tc := harness.StartIdleCluster(t, harness.Options{
		Minutes: 30, Env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"},
		Args: slices.Concat(sameSettings, []string{"-c", "shared_preload_libraries=pg_stat_statements"}),
	})
	primary, network := tc.PrimaryNode(), tc.Project()+"_default"
	a := &proxyArena{t: t, ctx: tc.Ctx, routes: map[string]proxyRoute{viaNothing: {address: "host=" + primary}}}
	for _, value := range []string{"on", "off"} {
		g := harness.StartGatewayIn(t, network, strings.Join(tc.Nodes(), ","), tc.GatewayKey(), "PGQUORUM_GATEWAY_OUTCOMES="+value)
		ip, err := g.IP(tc.Ctx)
		tc.Must(err)
		a.routes[value] = proxyRoute{"host=" + ip, g}
	}
	password, err := tc.Password()
	tc.Must(err)
	a.clients = harness.StartContainer(t, docker.Options{
		Image: harness.OfficialImage(t, "18"), Flags: []string{"--init", "--network", network},
		Env:  []string{"PGPASSWORD=" + password, "PGUSER=postgres", "PGSSLMODE=require"},
		Args: []string{"sh", "-c", "echo 'insert into pgbench_history (aid) values (1)' >/tmp/insert; sed 's/$/ returning aid/' /tmp/insert >/tmp/returning; sleep infinity"},
	})
	dsn, err := tc.NodeDSN(primary)
	tc.Must(err)
	a.observe, err = tc.Connect(tc.Ctx, dsn)
	tc.Must(err)
	a.fill("-N", "-S")
	table := "|Load|Queries a second, off|On, as a share|\n|---|---|---|\n"
	for _, script := range []string{insertScript, returningScript, "-N", "-S"} {
		for _, protocol := range []string{"prepared", "simple"} {
			load := pgbenchLoad{script, protocol, 16}
			if !strings.Contains(load.String(), os.Getenv("PGQ_BENCH_PART")) {
				continue
			}
			turns := turnsByRoute{}
			for _, routes := range [][]string{{"on", "off"}, {"off", "on"}} { // each pgbench has a luck of its own
				for route, more := range a.takeTurns(load, routes, harness.Rounds(t, 80), 100*time.Millisecond) {
					turns[route] = append(turns[route], more...)
				}
			}
			off, _ := turns.medians("off")
			share, _ := turns.ratios("on", "off")
			table += fmt.Sprintf("|%s|%.0f|%.3f|\n", load, off, share)
		}
	}
	t.Logf("\n%s", table)
}
