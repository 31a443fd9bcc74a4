// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/seed"
)

// steadyClient commits in one session, without timeouts or retries. Each commit reads a temporary table, so a session
// that was replaced fails.
type steadyClient struct {
	name   string
	cancel context.CancelFunc
	ended  chan struct{}

	mu      sync.Mutex
	commits int
	longest time.Duration
	err     error
}

func startSteadyClient(tc *testCluster, name, dsn string) *steadyClient {
	tc.t.Helper()
	conn, err := pgx.Connect(tc.ctx, dsn)
	tc.must(err)
	_, err = conn.Exec(tc.ctx, "create table if not exists steady (i int); create temp table mine as select 1 as i")
	tc.must(err)
	ctx, cancel := context.WithCancel(tc.ctx)
	c := &steadyClient{name: name, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		defer conn.Close(context.WithoutCancel(ctx))
		for pace := time.Tick(50 * time.Millisecond); c.commit(ctx, conn); {
			<-pace
		}
	}()
	tc.t.Cleanup(c.stop)
	return c
}

func (c *steadyClient) commit(ctx context.Context, conn *pgx.Conn) bool {
	began := time.Now()
	_, err := conn.Exec(ctx, "insert into steady select i from mine")
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.commits, c.longest = c.commits+1, max(c.longest, time.Since(began))
	} else if ctx.Err() == nil {
		c.err = fmt.Errorf("the client of %s: %w", c.name, err)
	}
	return err == nil
}

func (c *steadyClient) stop() {
	c.cancel()
	<-c.ended
}

func (c *steadyClient) state() (commits int, longest time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.commits, c.longest, c.err
}

// awaitCommit waits for a commit that begins after the call, and returns the client's error, if it has had one.
func (c *steadyClient) awaitCommit(ctx context.Context) error {
	before, _, failed := c.state()
	err := docker.Wait(ctx, "a commit of the client of "+c.name, func(context.Context) error {
		var now int
		now, _, failed = c.state()
		return errorIf(failed == nil && now < before+2, "none yet")
	})
	return errors.Join(failed, err)
}

// steadyClients starts a client of the primary and one of a gateway. It also returns the gateway and its DSN.
func (tc *testCluster) steadyClients(port int) ([]*steadyClient, docker.Container, string) {
	tc.t.Helper()
	gateway := tc.startGateway(port)
	direct, err := tc.NodeDSN(tc.primary())
	tc.must(err)
	secret, err := tc.Password()
	tc.must(err)
	dsn := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres password='%s' dbname=postgres", port, secret)
	return []*steadyClient{startSteadyClient(tc, "the primary", direct), startSteadyClient(tc, "the gateway", dsn)}, gateway, dsn
}

// docker runs a command of Docker on containers.
func (tc *testCluster) docker(on []docker.Container, args ...string) {
	tc.t.Helper()
	for _, c := range on {
		args = append(args, c.ID)
	}
	res, err := docker.Command(tc.ctx, args...)
	tc.must(errors.Join(err, errorIf(res.Code != 0, res.Stderr)))
}

func (tc *testCluster) containersOf(nodes []string) (list []docker.Container) {
	for _, n := range nodes {
		list = append(list, tc.container(n))
	}
	return list
}

// TestBenchStalls pauses the standbys, all nodes, or the gateway too, for 1 to 8 s at a time. That must cause no
// election and end no session.
func TestBenchStalls(t *testing.T) {
	rounds, first := envInt(t, "PGQ_BENCH_ROUNDS", 100), seed.First()
	tc := startIdleCluster(t, clusterOptions{project: "pgq-stalls", port: 29410, minutes: 5 + rounds})
	clients, gateway, _ := tc.steadyClients(29419)
	before := tc.waitRedundant(time.Minute)
	all := tc.containersOf(tc.Nodes())
	victims := []struct {
		name string
		list []docker.Container
	}{
		{"the standbys", tc.containersOf(tc.standbys(before.Primary))},
		{"all nodes", all},
		{"all nodes and the gateway", append([]docker.Container{gateway}, all...)},
	}
	rng := rand.New(rand.NewPCG(first, 0))
	for round := range rounds {
		who, length := victims[round%len(victims)], time.Duration(1000+rng.IntN(7001))*time.Millisecond
		tc.docker(who.list, "pause")
		<-time.After(length) // the fault itself
		tc.docker(who.list, "unpause")
		thawed := time.Now()
		for _, c := range clients {
			tc.must(c.awaitCommit(deadline(t, time.Minute)))
		}
		t.Logf("round %d of seed %d: %s for %s; commits %s later", round+1, first, who.name, length, time.Since(thawed).Round(time.Millisecond))
		if now := tc.waitRedundant(time.Minute); now.Epoch != before.Epoch {
			t.Fatalf("%d elections", now.Epoch-before.Epoch)
		}
	}
}

// starvation is one way to make containers slow. begin returns what ends it.
type starvation struct {
	name  string
	begin func(tc *testCluster, victims []docker.Container) (end func())
}

var starvations = []starvation{
	{"neighbours", func(tc *testCluster, _ []docker.Container) func() {
		load := envInt(tc.t, "PGQ_BENCH_LOAD", 100)
		return tc.startNeighbours(load, "while :; do :; done", "--cpu-shares", strconv.Itoa(1024*min(load, 256))) // as if each had a container
	}},
	{"quota", func(tc *testCluster, victims []docker.Container) func() {
		tc.docker(victims, "update", "--cpu-period", "100000", "--cpu-quota", "3000")
		return func() { tc.docker(victims, "update", "--cpu-quota", "-1") }
	}},
	{"fsync", func(tc *testCluster, _ []docker.Container) func() {
		return tc.startNeighbours(8, "while dd if=/dev/zero of=/load/$i bs=1M count=128 conv=fsync status=none; do :; done", "-v", newVolume(tc.t)+":/load")
	}},
}

// startNeighbours runs n copies of a shell loop beside the cluster, and returns what ends them.
func (tc *testCluster) startNeighbours(n int, loop string, flags ...string) func() {
	c := startContainer(tc.t, docker.Options{
		Flags: append(flags, "--entrypoint", "bash", "--tmpfs", "/var/lib/postgresql"),
		Args:  []string{"-c", fmt.Sprintf("for i in $(seq %d); do (%s) & done; wait", n, loop)},
	})
	return func() { tc.docker([]docker.Container{c}, "kill") }
}

// TestBenchStarvation starves a cluster and a single server alike. Without a fault there must be no election and no
// client error. Then it kills the primary repeatedly, and one election must replace it in 19 of 20 rounds.
func TestBenchStarvation(t *testing.T) {
	length, err := time.ParseDuration(cmp.Or(os.Getenv("PGQ_BENCH_LENGTH"), "10m"))
	if err != nil {
		t.Fatalf("PGQ_BENCH_LENGTH: %v", err)
	}
	kills, part, ran := envInt(t, "PGQ_BENCH_ROUNDS", 20), os.Getenv("PGQ_BENCH_PART"), false
	for _, s := range starvations {
		if !strings.Contains(s.name, part) {
			continue
		}
		ran = true
		t.Run(s.name, func(t *testing.T) {
			tc := startIdleCluster(t, clusterOptions{project: "pgq-starved", port: 29420, minutes: 10 + int(length.Minutes()) + 5*kills})
			clients, _, dsn := tc.steadyClients(29429)
			tc.runStarved(s, clients, length)
			tc.killStarved(s, dsn, kills)
		})
	}
	if !ran {
		t.Fatalf("PGQ_BENCH_PART=%s is none of neighbours, quota and fsync", part)
	}
}

// runStarved compares the clients of a starved cluster with that of a single server.
func (tc *testCluster) runStarved(s starvation, clients []*steadyClient, length time.Duration) {
	t := tc.t
	single := startServer(t, docker.Options{Flags: []string{"-v", newVolume(t) + ":/var/lib/postgresql"}})
	address, err := single.Addr(tc.ctx, "5432")
	tc.must(err)
	host, port, _ := strings.Cut(address, ":")
	clients = append(clients, startSteadyClient(tc, "a single server", fmt.Sprintf("host=%s port=%s user=postgres password='%s' dbname=postgres", host, port, password)))
	before := tc.waitRedundant(time.Minute)
	end := s.begin(tc, append(tc.containersOf(tc.Nodes()), single))
	counts := make([]int, len(clients))
	for i, c := range clients {
		counts[i], _, _ = c.state()
	}
	<-time.After(length) // the measured time itself
	for i, c := range clients {
		commits, longest, _ := c.state()
		t.Logf("%s: %d commits in %s, the slowest in %s", c.name, commits-counts[i], length, longest.Round(time.Millisecond))
	}
	end()
	for _, c := range clients {
		if err := c.awaitCommit(deadline(t, time.Minute)); err != nil {
			t.Error(err)
		}
		c.stop()
	}
	if now := tc.waitRedundant(3 * time.Minute); now.Epoch != before.Epoch {
		t.Errorf("%d elections without a fault", now.Epoch-before.Epoch)
	}
}

// killStarved kills the primary of a starved cluster. Between the rounds the cluster recovers undisturbed.
func (tc *testCluster) killStarved(s starvation, dsn string, rounds int) {
	t, single := tc.t, 0
	for round := range rounds {
		before := tc.waitRedundant(3 * time.Minute)
		primary, others := tc.container(before.Primary), tc.containersOf(tc.standbys(before.Primary))
		end := s.begin(tc, others)
		<-time.After(3 * time.Second) // the load precedes the fault
		tc.must(primary.Kill(tc.ctx))
		killed := time.Now()
		err := writeOnce(deadline(t, 4*time.Minute), dsn)
		outage := time.Since(killed)
		end()
		tc.must(primary.Restart(tc.ctx))
		elections := tc.waitRedundant(3*time.Minute).Epoch - before.Epoch
		t.Logf("kill %d: %d elections, no write for %s (error: %v)", round+1, elections, outage.Round(time.Millisecond), err)
		if elections == 1 && err == nil {
			single++
		}
	}
	if 20*single < 19*rounds {
		t.Errorf("one election replaced the primary in %d of %d rounds", single, rounds)
	}
}

// writeOnce tries until one write is acknowledged. docker.Wait would pause for longer than a slow attempt took, and that
// would count as outage.
func writeOnce(ctx context.Context, dsn string) error {
	for pace := time.Tick(100 * time.Millisecond); ; <-pace {
		conn, err := pgx.Connect(ctx, dsn)
		if err == nil {
			_, err = conn.Exec(ctx, "insert into steady values (0)")
			_ = conn.Close(ctx)
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}
