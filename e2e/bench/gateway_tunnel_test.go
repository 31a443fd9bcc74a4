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
	"github.com/pgquorum/pgquorum/internal/needs"
)

const (
	viaTunnel  = "tunnel"
	tunnelGoal = 0.85 // of the throughput without one, as the geometric mean of throughputLoads
)

// TestBenchTunnel compares two gateways to one node, of which one has to use tunnels. Both are on the node's network. So the
// costs that both ways have between real machines, the network and two NATs, do not dilute those of the tunnel.
func TestBenchTunnel(t *testing.T) {
	needs.Declare(t, needs.Root)
	arena := startTunnelArena(t)
	for _, sslmode := range []string{"disable", "require"} {
		for _, name := range []string{viaGateway, viaTunnel} {
			arena.routes[name] = proxyRoute{address: "host=" + name + " sslmode=" + sslmode}
		}
		var table strings.Builder
		var all []turnsByRoute
		for _, load := range throughputLoads {
			turns := arena.takeTurns(load, []string{viaGateway, viaTunnel}, harness.Rounds(t, 12), 200*time.Millisecond)
			without, _ := turns.medians(viaGateway)
			with, _ := turns.medians(viaTunnel)
			ratio, _ := turns.ratios(viaTunnel, viaGateway)
			fmt.Fprintf(&table, "%-20s %8.0f %8.0f %6.2f\n", load, without, with, ratio)
			all = append(all, turns)
		}
		mean, _ := meanRatios(all, viaTunnel, viaGateway)
		t.Logf("sslmode=%s: queries/s without and with a tunnel, and the median of the rounds' ratios\n%s%s", sslmode, table.String(),
			goalTable([]goal{{"throughput with a tunnel to that without", mean, tunnelGoal, true}}))
	}
}

func startTunnelArena(t *testing.T) *proxyArena {
	network, key := harness.NewNetwork(t), rand.Text()+rand.Text()
	a := &proxyArena{t: t, ctx: harness.Deadline(t, 30*time.Minute), routes: map[string]proxyRoute{viaNothing: {address: "host=pg1"}}}
	start := func(name string, env []string, args ...string) docker.Container {
		flags := []string{"--network", network, "--network-alias", name, "--tmpfs", "/var/lib/postgresql"}
		return harness.StartContainer(t, docker.Options{Args: args, Env: env, Flags: flags})
	}
	node := harness.StartServer(t, docker.Options{
		Env: []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_GATEWAY_KEY=" + key,
			"PGQUORUM_TUNNEL=on", "PGQUORUM_ADMIT=0.0.0.0/0"}, // the observer comes through a published port
		Flags: []string{"--network", network, "-h", "pg1", "--network-alias", "pg1", "--shm-size", "256m", "-v", harness.NewVolume(t) + ":/var/lib/postgresql"},
		Args:  slices.Concat([]string{"postgres"}, sameSettings, []string{"-c", "shared_preload_libraries=pg_stat_statements"}),
	})
	gatewayEnv := []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_GATEWAY_KEY=" + key}
	start(viaGateway, gatewayEnv, "pgquorum", "gateway")
	a.clients = start("pgbench", []string{"PGPASSWORD=" + harness.Password, "PGUSER=postgres"}, "sleep", "infinity")

	// The node takes the address of a router for outside. So it gets a route over a container, in whose network a gateway then starts.
	router := start(viaTunnel, nil, "sleep", "infinity")
	address, err := router.Exec(a.ctx, "hostname", "-i")
	a.must(err)
	processes, err := node.Processes()
	a.must(err)
	_, err = docker.Run(a.ctx, nil, "nsenter", "-n", "-t", strconv.Itoa(processes[0].Pid), "ip", "route", "add", "192.0.2.0/24", "via", strings.TrimSpace(address.Stdout))
	a.must(err)
	harness.StartContainer(t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: gatewayEnv, Flags: []string{"--network", "container:" + router.ID, "--tmpfs", "/var/lib/postgresql"},
	})

	a.observe, err = harness.Connect(a.ctx, node)
	a.must(err)
	a.exec("set scram_iterations = 1; alter role postgres password '" + harness.Password + "'") // logins are not measured
	a.fill("-S", "-N")
	for name, want := range map[string]string{viaGateway: "f\n", viaTunnel: "t\n"} {
		res, err := a.clients.Exec(a.ctx, "psql", "-XAt", "-h", name, "-c", "SELECT inet_client_addr() << '127.74.0.0/16'")
		a.must(err)
		a.must(harness.ErrorIf(res.Stdout != want, "whether "+name+" has a tunnel: "+res.Stdout+res.Stderr))
	}
	return a
}
