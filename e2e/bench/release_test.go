// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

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

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// TestBenchRelease prints the write outage through the gateway beside that of the last release.
func TestBenchRelease(t *testing.T) { compareOutages(t, os.Getenv("PGQ_BENCH_FAULT")) }

func outageGoals(t *testing.T) []goal {
	ratios := compareOutages(t, "killed, switchover")
	return []goal{
		{name: "gateway outage at a kill, to the last release", got: ratios["killed"], bound: 1.1},
		{name: "gateway outage at a switchover, to the last release", got: ratios["switchover"], bound: 1.1},
	}
}

// compareOutages returns the ratio of the medians for each fault that only names, or for all. The two clusters take turns,
// so that both meet the same machine.
func compareOutages(t *testing.T, only string) map[string]float64 {
	rounds, ratios, steps := harness.Rounds(t, 20), map[string]float64{}, ""
	faults := slices.DeleteFunc([]harness.Fault{
		{Name: "frozen", Inject: harness.InjectPause},
		{Name: "cut off", Inject: injectDisconnect},
		{Name: "killed", Inject: harness.InjectKill(harness.ThePrimary)},
		{Name: "switchover", Inject: harness.InjectSwitchover},
	}, func(f harness.Fault) bool { return only != "" && !strings.Contains(only, f.Name) })
	if len(faults) == 0 {
		t.Fatalf("PGQ_BENCH_FAULT=%s names none of frozen, cut off, killed and switchover", only)
	}
	var clusters []*harness.Cluster
	for _, image := range []string{harness.Image(), harness.ReleasedImage(t, release.Last())} {
		set := harness.Options{Image: image}
		tc := harness.StartReleasedCluster(t, release.Last(), set, filepath.Join(t.TempDir(), "secrets"))
		tc.Ctx = t.Context() // each round has its own limit
		tc.RestartGatewayOn(image)
		clusters = append(clusters, tc)
	}
	table := fmt.Sprintf("%-12s %8s %8s %12s %12s %12s\n", "fault", "p50 ms", "p95 ms", "release p50", "release p95", "ratio of p50")
	for _, f := range faults {
		var outages [2][]time.Duration
		profile := outageProfile{took: map[string]time.Duration{}}
		for round := range rounds {
			for _, i := range []int{round % 2, 1 - round%2} {
				outages[i] = append(outages[i], gatewayOutage(clusters[i], f))
			}
			profile.add(clusters[0], outages[0][round])
			t.Logf("%s: %s, and with the release %s", f.Name, outages[0][round], outages[1][round])
		}
		ours, theirs := percentile(outages[0], 50), percentile(outages[1], 50)
		ratios[f.Name] = float64(ours) / float64(theirs)
		table += fmt.Sprintf("%-12s %8d %8d %12d %12d %12.2f\n", f.Name, ours, percentile(outages[0], 95), theirs, percentile(outages[1], 95), ratios[f.Name])
		steps += fmt.Sprintf("%s, mean ms: %s\n", f.Name, profile.means(rounds))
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
func (p *outageProfile) add(tc *harness.Cluster, outage time.Duration) {
	text, err := tc.Exec(tc.Ctx, tc.PrimaryNode(), "pgquorum explain")
	tc.Must(err)
	count := func(name string, took time.Duration) {
		if !slices.Contains(p.names, name) {
			p.names = append(p.names, name)
		}
		p.took[name] += took
	}
	for _, step := range explainedStep.FindAllStringSubmatch(text, -1) {
		took, err := time.ParseDuration(step[2] + "s")
		tc.Must(err)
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

func injectDisconnect(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
	c := tc.ContainerOf(tc.PrimaryNode())
	return c.Reconnect, c.Disconnect(ctx)
}

// percentile is by nearest rank, in milliseconds.
func percentile(list []time.Duration, p int) int64 {
	return slices.Sorted(slices.Values(list))[(len(list)*p+99)/100-1].Milliseconds()
}

// gatewayOutage is the longest gap between the commits of a gateway's client around one fault.
func gatewayOutage(tc *harness.Cluster, f harness.Fault) time.Duration {
	ctx, cancel := tc.WithTimeout(3 * time.Minute)
	defer cancel()
	address, err := tc.Address()
	tc.Must(err)
	client, err := ledger.Start(ctx, ledger.Options{DSN: address})
	tc.Must(err)
	defer client.Stop()
	tc.Must(client.WaitAck(ctx))
	since := time.Now()
	<-time.After(1200*time.Millisecond + rand.N(400*time.Millisecond)) // a fault comes at any point of a lease
	heal, err := f.Inject(ctx, tc)
	tc.Must(err)
	tc.Must(client.WaitAck(ctx))
	outage, _ := client.Snapshot().Since(since).Outage()
	tc.Must(benchClients{client}.check(ctx))
	if heal != nil {
		tc.Must(heal(ctx))
	}
	tc.AwaitRedundancy()
	return outage
}
