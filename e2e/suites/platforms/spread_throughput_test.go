// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSpreadThroughput prints what a tunnel leaves of the throughput to a primary on another machine. The other way is through a
// gateway of 0.4.0, to which the port stays open. A busy machine would fail any limit, so it only reports.
func TestSpreadThroughput(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	p, released := startWeakProject(t)
	p.sh(first, p.block("spread"))
	p.makePrimary("db1")
	p.sh(second, "docker compose up -d")
	p.startOldGateway(second, "feeds_default", released)
	p.await(second, asApp(howSeen)+" host=old | grep -F '10.0.0.2|f'")
	p.run(second, asApp(howSeen), `^127.74.0.2\|f\n$`)
	p.sh(second, `docker compose exec -T app sh -ec 'pgbench -iq -I dtGvp -s 4; echo "SELECT * FROM pgbench_accounts WHERE aid <= 5000" >/tmp/bulk.sql'`)

	// Each has a number of transactions, because a limit on the time would include the logins.
	loads := []string{"-S -c1 -t4000", "-S -c32 -j2 -t300", "-N -c1 -t400", "-N -c16 -j2 -t100", "-f/tmp/bulk.sql -c1 -t150"}
	for _, sslmode := range []string{"disable", "require"} {
		var table strings.Builder
		product := 1.0
		for _, load := range loads {
			without, ratio := p.compareGateways(load, sslmode, harness.Rounds(t, 6))
			fmt.Fprintf(&table, "%-26s %8.0f %6.2f\n", load, without, ratio)
			product *= ratio
		}
		t.Logf("sslmode=%s: pgbench's transactions/s without a tunnel, and the ratio with one\n%sgeometric mean %.2f, which should be at least 0.85",
			sslmode, table.String(), math.Pow(product, 1/float64(len(loads))))
	}
}

// compareGateways returns medians. In each round both gateways get a short run, in alternating order, so that other load affects both.
func (p *project) compareGateways(load, sslmode string, rounds int) (withoutTunnel, ratio float64) {
	p.t.Helper()
	var hosts []string
	for round := range rounds {
		hosts = append(hosts, []string{"old db", "db old"}[round%2])
	}
	output := p.sh(second, "docker compose exec -T -e PGSSLMODE="+sslmode+" app sh -ec 'for host in "+strings.Join(hosts, " ")+
		"; do echo $host $(pgbench -n -M prepared -h $host "+load+" | grep ^tps); done'")
	rates := map[string][]float64{}
	for line := range strings.Lines(output) {
		var host string
		var rate float64
		_, err := fmt.Sscanf(line, "%s tps = %f", &host, &rate)
		if err != nil {
			p.t.Fatalf("pgbench has failed:\n%s", output)
		}
		rates[host] = append(rates[host], rate)
	}
	var ratios []float64
	for round, rate := range rates["db"] {
		ratios = append(ratios, rate/rates["old"][round])
	}
	return stats.Median(rates["old"]), stats.Median(ratios)
}
