// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/internal/e2e/release"
)

// TestBenchRelease prints the write outage through the gateway beside that of release 0.1.0.
func TestBenchRelease(t *testing.T) { compareOutages(t, os.Getenv("PGQ_BENCH_FAULT")) }

func outageGoals(t *testing.T) []goal {
	ratios := compareOutages(t, "killed, switchover")
	return []goal{
		{name: "outage through the gateway at a kill, to 0.1.0", got: ratios["killed"], bound: 0.5},
		{name: "outage through the gateway at a switchover, to 0.1.0", got: ratios["switchover"], bound: 0.5},
	}
}

// compareOutages returns the ratio of the medians for each fault that only names, or for all. The two clusters take turns,
// so that both meet the same machine.
func compareOutages(t *testing.T, only string) map[string]float64 {
	rounds, ratios, steps := envInt(t, "PGQ_BENCH_ROUNDS", 20), map[string]float64{}, ""
	faults := slices.DeleteFunc([]fault{
		{name: "frozen", inject: injectPause},
		{name: "cut off", inject: injectDisconnect},
		{name: "killed", inject: injectKill(thePrimary)},
		{name: "switchover", inject: injectSwitchover},
	}, func(f fault) bool { return only != "" && !strings.Contains(only, f.name) })
	if len(faults) == 0 {
		t.Fatalf("PGQ_BENCH_FAULT=%s names none of frozen, cut off, killed and switchover", only)
	}
	var clusters []*testCluster
	for i, image := range []string{image(), releasedImage(t, release.V010)} {
		set := clusterOptions{project: fmt.Sprintf("pgq-bench-release%d", i), port: 29430 + 10*i, image: image}
		tc := startReleasedCluster(t, release.V010, set, filepath.Join(t.TempDir(), "secrets"))
		tc.ctx = t.Context() // each round has its own limit
		tc.restartGatewayOn(image)
		clusters = append(clusters, tc)
	}
	table := fmt.Sprintf("%-12s %8s %8s %12s %12s %12s\n", "fault", "p50 ms", "p95 ms", "0.1.0 p50", "0.1.0 p95", "ratio of p50")
	for _, f := range faults {
		var outages [2][]time.Duration
		profile := outageProfile{took: map[string]time.Duration{}}
		for round := range rounds {
			for _, i := range []int{round % 2, 1 - round%2} {
				outages[i] = append(outages[i], clusters[i].gatewayOutage(f))
			}
			profile.add(clusters[0], outages[0][round])
			t.Logf("%s: %s, and with 0.1.0 %s", f.name, outages[0][round], outages[1][round])
		}
		ours, theirs := percentile(outages[0], 50), percentile(outages[1], 50)
		ratios[f.name] = float64(ours) / float64(theirs)
		table += fmt.Sprintf("%-12s %8d %8d %12d %12d %12.2f\n", f.name, ours, percentile(outages[0], 95), theirs, percentile(outages[1], 95), ratios[f.name])
		steps += fmt.Sprintf("%s, mean ms: %s\n", f.name, profile.means(rounds))
	}
	t.Logf("write outage through the gateway, %d rounds\n%s%s", rounds, table, steps)
	return ratios
}

// outageProfile sums the steps that `pgquorum explain` shows.
type outageProfile struct {
	names []string
	took  map[string]time.Duration
}

// add adds the last change of primary. What the cluster does not account for is the client's: its pace, its login at the
// new primary and its commit.
func (p *outageProfile) add(tc *testCluster, outage time.Duration) {
	text, err := tc.exec(tc.ctx, tc.primary(), "pgquorum explain")
	tc.must(err)
	count := func(name string, took time.Duration) {
		if !slices.Contains(p.names, name) {
			p.names = append(p.names, name)
		}
		p.took[name] += took
	}
	for _, step := range explainedStep.FindAllStringSubmatch(text, -1) {
		took, err := time.ParseDuration(step[2] + "s")
		tc.must(err)
		count(step[1], took)
		outage -= took
	}
	count("the client", outage)
}

var explainedStep = regexp.MustCompile(`(?m)^([a-z ]+) took ([0-9.]+) s$`)

func (p *outageProfile) means(rounds int) string {
	var all []string
	for _, name := range p.names {
		all = append(all, fmt.Sprintf("%s %d", name, p.took[name].Milliseconds()/int64(rounds)))
	}
	return strings.Join(all, ", ")
}

func injectDisconnect(ctx context.Context, tc *testCluster) (healFunc, error) {
	c := tc.container(tc.primary())
	return c.Reconnect, c.Disconnect(ctx)
}

// percentile is by nearest rank, in milliseconds.
func percentile(list []time.Duration, p int) int64 {
	return slices.Sorted(slices.Values(list))[(len(list)*p+99)/100-1].Milliseconds()
}

// gatewayOutage is the longest gap between the commits of a gateway's client around one fault.
func (tc *testCluster) gatewayOutage(f fault) time.Duration {
	ctx, cancel := tc.withTimeout(3 * time.Minute)
	defer cancel()
	address, err := tc.Address()
	tc.must(err)
	client, err := ledger.Start(ctx, ledger.Options{DSN: address})
	tc.must(err)
	defer client.Stop()
	tc.must(client.WaitAck(ctx))
	since := time.Now()
	<-time.After(1200*time.Millisecond + rand.N(400*time.Millisecond)) // a fault comes at any point of a lease
	heal, err := f.inject(ctx, tc)
	tc.must(err)
	tc.must(client.WaitAck(ctx))
	outage, _ := client.Snapshot().Since(since).Outage()
	tc.must(benchClients{client}.check(ctx))
	if heal != nil {
		tc.must(heal(ctx))
	}
	tc.waitRedundant(2 * time.Minute)
	return outage
}
