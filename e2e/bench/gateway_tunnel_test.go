// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	viaTunnel  = "tunnel"
	tunnelGoal = 0.85 // of the throughput without one, as the geometric mean of tunnelLoads

	bulkScript = "-f/tmp/bulk.sql" // 5,000 rows, or half a megabyte
)

var tunnelLoads = []pgbenchLoad{{"-S", "prepared", 1}, {"-S", "prepared", 32}, {"-N", "prepared", 1}, {"-N", "prepared", 16}, {bulkScript, "prepared", 1}}

// tunnelArena has two gateways to one node, of which one has to use tunnels.
type tunnelArena struct {
	*proxyArena
	node     docker.Container
	gateways map[string]docker.Container // by route
}

// TestBenchTunnel compares the path to a remote primary with and without a tunnel. All containers are on one network, so
// neither the round trip nor the two NATs of real machines dilute the tunnel's cost: this is its worst case.
// On a busy machine, only the ratio of the CPU time is steady. It is that of the throughput while the CPUs are the limit.
func TestBenchTunnel(t *testing.T) {
	needs.Declare(t, needs.Root)
	a := startTunnelArena(t)
	for _, sslmode := range []string{"disable", "require"} {
		t.Logf("sslmode=%s: %s", sslmode, a.compare(sslmode, harness.Rounds(t, 12)))
	}
}

func (a *tunnelArena) compare(sslmode string, rounds int) string {
	var table strings.Builder
	var all []turnsByRoute
	fmt.Fprintf(&table, "queries/s / µs of CPU per query in all containers\n%-32s %14s %14s %14s\n", "pgbench, clients", "no tunnel", "tunnel", "ratios")
	for _, load := range tunnelLoads {
		turns := a.takeTurns(load, sslmode, rounds)
		rate, cpu := turns.medians(viaGateway)
		tunnelRate, tunnelCPU := turns.medians(viaTunnel)
		rateRatio, cpuRatio := turns.ratios(viaTunnel, viaGateway)
		fmt.Fprintf(&table, "%-32s %7.0f / %4.0f %7.0f / %4.0f %7.2f / %4.2f\n", load, rate, cpu, tunnelRate, tunnelCPU, rateRatio, cpuRatio)
		all = append(all, turns)
	}
	rate, cpu := meanRatios(all, viaTunnel, viaGateway)
	return table.String() + goalTable([]goal{
		{"throughput with a tunnel to that without", rate, tunnelGoal, true}, {"queries per CPU time, likewise", 1 / cpu, tunnelGoal, true},
	})
}

// takeTurns is that of proxyArena, but counts the CPU time of the whole path.
func (a *tunnelArena) takeTurns(load pgbenchLoad, sslmode string, rounds int) turnsByRoute {
	const turn = 200 * time.Millisecond
	var order []*suspendedPgbench
	for route := range a.gateways {
		a.routes[route] = proxyRoute{address: "host=" + route + " sslmode=" + sslmode}
		p := a.startPgbench(load, route)
		defer p.kill()
		order = append(order, p)
	}
	earlier := a.processes()
	alternate(order, 1, turn) // to warm up
	// The backends of the last load, and those with which the gateways have read the catalog, have ended meanwhile.
	lasting := slices.DeleteFunc(a.processes(), func(p docker.Process) bool { return !slices.Contains(earlier, p) })
	for _, p := range order {
		p.proxy = lasting
	}
	return alternate(order, rounds, turn)
}

func (a *tunnelArena) processes() (all []docker.Process) {
	for _, c := range []docker.Container{a.clients, a.gateways[viaGateway], a.gateways[viaTunnel], a.node} {
		processes, err := c.Processes()
		a.must(err)
		all = append(all, processes...)
	}
	return all
}

func startTunnelArena(t *testing.T) *tunnelArena {
	network, key := harness.NewNetwork(t), rand.Text()+rand.Text()
	a := &tunnelArena{gateways: map[string]docker.Container{}}
	a.proxyArena = &proxyArena{t: t, ctx: harness.Deadline(t, 30*time.Minute), routes: map[string]proxyRoute{viaNothing: {address: "host=pg1"}}}
	start := func(name string, env []string, args ...string) docker.Container {
		flags := []string{"--network", network, "--network-alias", name, "--tmpfs", "/var/lib/postgresql"}
		return harness.StartContainer(t, docker.Options{Args: args, Env: env, Flags: flags})
	}
	a.node = harness.StartServer(t, docker.Options{
		Env: []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_GATEWAY_KEY=" + key,
			"PGQUORUM_TUNNEL=on", "PGQUORUM_ADMIT=0.0.0.0/0"}, // the observer comes through a published port
		Flags: []string{"--network", network, "-h", "pg1", "--network-alias", "pg1", "--shm-size", "256m", "-v", harness.NewVolume(t) + ":/var/lib/postgresql"},
		Args:  slices.Concat([]string{"postgres"}, sameSettings, []string{"-c", "shared_preload_libraries=pg_stat_statements", "-c", "autovacuum=off"}),
	})
	gatewayEnv := []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_GATEWAY_KEY=" + key}
	a.gateways[viaGateway] = start(viaGateway, gatewayEnv, "pgquorum", "gateway")
	a.clients = start("pgbench", []string{"PGPASSWORD=" + harness.Password, "PGUSER=postgres"}, "sleep", "infinity")

	// The node takes the address of a router for outside. So it gets a route over a container, in whose network a gateway then starts.
	router := start(viaTunnel, nil, "sleep", "infinity")
	address, err := router.Exec(a.ctx, "hostname", "-i")
	a.must(err)
	processes, err := a.node.Processes()
	a.must(err)
	_, err = docker.Run(a.ctx, nil, "nsenter", "-n", "-t", strconv.Itoa(processes[0].Pid), "ip", "route", "add", "192.0.2.0/24", "via", strings.TrimSpace(address.Stdout))
	a.must(err)
	a.gateways[viaTunnel] = harness.StartContainer(t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: gatewayEnv, Flags: []string{"--network", "container:" + router.ID, "--tmpfs", "/var/lib/postgresql"},
	})

	a.observe, err = harness.Connect(a.ctx, a.node)
	a.must(err)
	a.exec("set scram_iterations = 1; alter role postgres password '" + harness.Password + "'") // logins are not measured
	a.fill("-S", "-N")
	_, err = a.clients.Exec(a.ctx, "sh", "-c", "echo 'SELECT * FROM pgbench_accounts WHERE aid <= 5000' >"+strings.TrimPrefix(bulkScript, "-f"))
	a.must(err)
	for name, want := range map[string]string{viaGateway: "f\n", viaTunnel: "t\n"} {
		res, err := a.clients.Exec(a.ctx, "psql", "-XAt", "-h", name, "-c", "SELECT inet_client_addr() << '127.74.0.0/16'")
		a.must(err)
		a.must(harness.ErrorIf(res.Stdout != want, "whether "+name+" has a tunnel: "+res.Stdout+res.Stderr))
	}
	return a
}
