// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// The routes to Postgres. All have TLS, which the gateway's port 5432 and PgBouncer terminate.
const (
	viaNothing   = "direct"
	viaGateway   = "gateway"
	viaRelay     = "port 5434"
	viaPgBouncer = "PgBouncer"
	viaHAProxy   = "HAProxy"
)

// gatewayPeers has the ratios that the gateway is to reach, as geometric means of throughputLoads.
var gatewayPeers = []struct {
	peer            string
	throughput, cpu float64 // at least, and at most
}{{viaPgBouncer, 1.05, 0.95}, {viaHAProxy, 1, 1}}

var throughputLoads = []pgbenchLoad{
	{"-S", "simple", 1}, {"-S", "simple", 32}, {"-S", "prepared", 1}, {"-S", "prepared", 32},
	{"-N", "simple", 1}, {"-N", "simple", 16}, {"-N", "prepared", 1}, {"-N", "prepared", 16},
}

func gatewayGoals(t *testing.T) []goal {
	table, goals := newGatewayBench(t, unlessShort(6, 1)).compareProxies()
	t.Log("\n" + table)
	return goals
}

func (b *gatewayBench) throughput() string {
	table, goals := b.compareProxies()
	return table + goalTable(goals)
}

// compareProxies compares the gateway with PgBouncer in session mode and HAProxy in TCP mode.
func (b *gatewayBench) compareProxies() (table string, goals []goal) {
	routes := []string{viaNothing, viaGateway, viaPgBouncer, viaRelay, viaHAProxy}
	arena := b.startArena(300, "-S", "-N")
	before := harness.ReadCPUTimes(b.t)
	var all []turnsByRoute
	for _, load := range throughputLoads {
		all = append(all, arena.takeTurns(load, routes, 3*b.rounds, 200*time.Millisecond))
	}
	arena.requireMarkers()
	for _, p := range gatewayPeers {
		rate, cpu := meanRatios(all, viaGateway, p.peer)
		goals = append(goals, goal{"gateway with TLS, throughput to " + p.peer, rate, p.throughput, true},
			goal{"gateway with TLS, CPU per query to " + p.peer, cpu, p.cpu, false})
	}
	rate, cpu := meanRatios(all, viaRelay, viaHAProxy)
	return turnsTable(throughputLoads, routes, all) + fmt.Sprintf("%s to %s: %.2f / %.2f\nmedians of %d rounds; CPU steal time %.1f %%\n",
		viaRelay, viaHAProxy, rate, cpu, 3*b.rounds, steal(before, b.t)), goals
}

// crowd shows whether throughput holds with many busy clients. Their backends need about 8 GB.
func (b *gatewayBench) crowd() string {
	routes, loads := []string{viaGateway, viaPgBouncer, viaHAProxy}, []pgbenchLoad{{"-S", "simple", 16}, {"-S", "prepared", 16}, {"-S", "prepared", 1000}}
	arena := b.startArena(3200, "-S")
	var all []turnsByRoute
	for _, load := range loads {
		all = append(all, arena.takeTurns(load, routes, b.rounds, time.Second+time.Duration(load.clients)*4*time.Millisecond))
	}
	return turnsTable(loads, routes, all)
}

// turnsTable has a row for each load: the figures of each route, and the gateway's ratios to its peers.
func turnsTable(loads []pgbenchLoad, routes []string, all []turnsByRoute) string {
	var out strings.Builder
	fmt.Fprintf(&out, "queries/s / the proxy's µs of CPU per query; the gateway's ratios of both\n%-20s", "pgbench, clients")
	for _, r := range routes {
		fmt.Fprintf(&out, " %12s", r)
	}
	for _, p := range gatewayPeers {
		fmt.Fprintf(&out, " %13s", "to "+p.peer)
	}
	for i, turns := range all {
		fmt.Fprintf(&out, "\n%-20s", loads[i])
		for _, r := range routes {
			rate, cpu := turns.medians(r)
			fmt.Fprintf(&out, " %12s", strings.TrimSuffix(fmt.Sprintf("%.0f / %.0f", rate, cpu), " / 0"))
		}
		for _, p := range gatewayPeers {
			rate, cpu := turns.ratios(viaGateway, p.peer)
			fmt.Fprintf(&out, "   %.2f / %.2f", rate, cpu)
		}
	}
	return out.String() + "\n"
}

// turnsByRoute has one turn for each route and round.
type turnsByRoute map[string][]pgbenchTurn

func (all turnsByRoute) medians(route string) (rate, cpu float64) { return medianTurn(all[route]) }

// ratios compares two routes round by round, so that a slow moment of the machine affects both.
func (all turnsByRoute) ratios(ours, theirs string) (rate, cpu float64) {
	ratios := slices.Clone(all[ours])
	for i, other := range all[theirs] {
		ratios[i].rate /= other.rate
		ratios[i].cpu /= other.cpu
	}
	return medianTurn(ratios)
}

func medianTurn(turns []pgbenchTurn) (rate, cpu float64) {
	var rates, cpus []float64
	for _, turn := range turns {
		rates, cpus = append(rates, turn.rate), append(cpus, turn.cpu)
	}
	return stats.Median(rates), stats.Median(cpus)
}

// meanRatios returns the geometric means of the loads' ratios.
func meanRatios(loads []turnsByRoute, ours, theirs string) (rate, cpu float64) {
	rate, cpu = 1, 1
	for _, turns := range loads {
		r, c := turns.ratios(ours, theirs)
		rate, cpu = rate*r, cpu*c
	}
	return math.Pow(rate, 1/float64(len(loads))), math.Pow(cpu, 1/float64(len(loads)))
}
