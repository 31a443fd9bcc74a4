// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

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
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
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

func startSteadyClient(tc *harness.Cluster, name, dsn string) *steadyClient {
	tc.T.Helper()
	conn, err := pgx.Connect(tc.Ctx, dsn)
	tc.Must(err)
	_, err = conn.Exec(tc.Ctx, "create table if not exists steady (i int); create temp table mine as select 1 as i")
	tc.Must(err)
	ctx, cancel := context.WithCancel(tc.Ctx)
	c := &steadyClient{name: name, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		defer conn.Close(context.WithoutCancel(ctx))
		for pace := time.Tick(50 * time.Millisecond); c.commit(ctx, conn); {
			<-pace
		}
	}()
	tc.T.Cleanup(c.stop)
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
		return harness.ErrorIf(failed == nil && now < before+2, "none yet")
	})
	return errors.Join(failed, err)
}

// steadyClients starts a client of the primary and one of a gateway. It also returns the gateway and its DSN.
func steadyClients(tc *harness.Cluster) ([]*steadyClient, docker.Container, string) {
	tc.T.Helper()
	gateway := tc.StartGateway()
	direct, err := tc.NodeDSN(tc.PrimaryNode())
	tc.Must(err)
	secret, err := tc.Password()
	tc.Must(err)
	dsn := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres password='%s' dbname=postgres", tc.Slot.GatewayPort(), secret)
	return []*steadyClient{startSteadyClient(tc, "the primary", direct), startSteadyClient(tc, "the gateway", dsn)}, gateway, dsn
}

// dockerOn runs a command of Docker on containers.
func dockerOn(tc *harness.Cluster, on []docker.Container, args ...string) {
	tc.T.Helper()
	for _, c := range on {
		args = append(args, c.ID)
	}
	res, err := docker.Command(tc.Ctx, args...)
	tc.Must(errors.Join(err, harness.ErrorIf(res.Code != 0, res.Stderr)))
}

func containersOf(tc *harness.Cluster, nodes []string) (list []docker.Container) {
	for _, n := range nodes {
		list = append(list, tc.ContainerOf(n))
	}
	return list
}

// TestBenchStalls pauses the standbys, all nodes, or the gateway too, for 1 to 8 s at a time. That must cause no
// election and end no session.
func TestBenchStalls(t *testing.T) {
	rounds, first := harness.Rounds(t, 100), seed.First()
	tc := harness.StartIdleCluster(t, harness.Options{Minutes: 5 + rounds})
	clients, gateway, _ := steadyClients(tc)
	before := tc.AwaitRedundancy()
	all := containersOf(tc, tc.Nodes())
	victims := []struct {
		name string
		list []docker.Container
	}{
		{"the standbys", containersOf(tc, tc.Standbys(before.Primary))},
		{"all nodes", all},
		{"all nodes and the gateway", append([]docker.Container{gateway}, all...)},
	}
	rng := rand.New(rand.NewPCG(first, 0))
	for round := range rounds {
		who, length := victims[round%len(victims)], time.Duration(1000+rng.IntN(7001))*time.Millisecond
		dockerOn(tc, who.list, "pause")
		<-time.After(length) // the fault itself
		dockerOn(tc, who.list, "unpause")
		thawed := time.Now()
		for _, c := range clients {
			tc.Must(c.awaitCommit(harness.Deadline(t, time.Minute)))
		}
		t.Logf("round %d of seed %d: %s for %s; commits %s later", round+1, first, who.name, length, time.Since(thawed).Round(time.Millisecond))
		if now := tc.AwaitRedundancy(); now.Epoch != before.Epoch {
			t.Fatalf("%d elections", now.Epoch-before.Epoch)
		}
	}
}

// starvation is one way to make containers slow. begin returns what ends it.
type starvation struct {
	name  string
	begin func(tc *harness.Cluster, victims []docker.Container) (end func())
}

var starvations = []starvation{
	{"neighbours", func(tc *harness.Cluster, _ []docker.Container) func() {
		load := harness.EnvInt(tc.T, "PGQ_BENCH_LOAD", 100)
		return startNeighbours(tc, load, "while :; do :; done", "--cpu-shares", strconv.Itoa(1024*min(load, 256))) // as if each had a container
	}},
	{"quota", func(tc *harness.Cluster, victims []docker.Container) func() {
		dockerOn(tc, victims, "update", "--cpu-period", "100000", "--cpu-quota", "3000")
		return func() { dockerOn(tc, victims, "update", "--cpu-quota", "-1") }
	}},
	{"fsync", func(tc *harness.Cluster, _ []docker.Container) func() {
		return startNeighbours(tc, 8, "while dd if=/dev/zero of=/load/$i bs=1M count=128 conv=fsync status=none; do :; done", "-v", harness.NewVolume(tc.T)+":/load")
	}},
}

// startNeighbours runs n copies of a shell loop beside the cluster, and returns what ends them.
func startNeighbours(tc *harness.Cluster, n int, loop string, flags ...string) func() {
	c := harness.StartContainer(tc.T, docker.Options{
		Flags: append(flags, "--entrypoint", "bash", "--tmpfs", "/var/lib/postgresql"),
		Args:  []string{"-c", fmt.Sprintf("for i in $(seq %d); do (%s) & done; wait", n, loop)},
	})
	return func() { dockerOn(tc, []docker.Container{c}, "kill") }
}

// TestBenchStarvation starves a cluster and a single server alike. Without a fault there must be no election and no
// client error. Then it kills the primary repeatedly, and one election must replace it in 19 of 20 rounds.
func TestBenchStarvation(t *testing.T) {
	length, err := time.ParseDuration(cmp.Or(os.Getenv("PGQ_BENCH_LENGTH"), unlessShort("10m", "5s")))
	if err != nil {
		t.Fatalf("PGQ_BENCH_LENGTH: %v", err)
	}
	kills, part, ran := harness.Rounds(t, 20), os.Getenv("PGQ_BENCH_PART"), false
	for _, s := range starvations {
		if !strings.Contains(s.name, part) {
			continue
		}
		ran = true
		t.Run(s.name, func(t *testing.T) {
			tc := harness.StartIdleCluster(t, harness.Options{Minutes: 10 + int(length.Minutes()) + 5*kills})
			clients, _, dsn := steadyClients(tc)
			runStarved(tc, s, clients, length)
			killStarved(tc, s, dsn, kills)
		})
	}
	if !ran {
		t.Fatalf("PGQ_BENCH_PART=%s is none of neighbours, quota and fsync", part)
	}
}

// runStarved compares the clients of a starved cluster with that of a single server.
func runStarved(tc *harness.Cluster, s starvation, clients []*steadyClient, length time.Duration) {
	t := tc.T
	single := harness.StartServer(t, docker.Options{Flags: []string{"-v", harness.NewVolume(t) + ":/var/lib/postgresql"}})
	address, err := single.Addr(tc.Ctx, "5432")
	tc.Must(err)
	host, port, _ := strings.Cut(address, ":")
	clients = append(clients, startSteadyClient(tc, "a single server", fmt.Sprintf("host=%s port=%s user=postgres password='%s' dbname=postgres", host, port, harness.Password)))
	before := tc.AwaitRedundancy()
	end := s.begin(tc, append(containersOf(tc, tc.Nodes()), single))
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
		if err := c.awaitCommit(harness.Deadline(t, time.Minute)); err != nil {
			t.Error(err)
		}
		c.stop()
	}
	if now := tc.AwaitRedundancy(); now.Epoch != before.Epoch {
		t.Errorf("%d elections without a fault", now.Epoch-before.Epoch)
	}
}

// killStarved kills the primary of a starved cluster. Between the rounds the cluster recovers undisturbed.
func killStarved(tc *harness.Cluster, s starvation, dsn string, rounds int) {
	t, single := tc.T, 0
	for round := range rounds {
		before := tc.AwaitRedundancy()
		primary, others := tc.ContainerOf(before.Primary), containersOf(tc, tc.Standbys(before.Primary))
		end := s.begin(tc, others)
		<-time.After(3 * time.Second) // the load precedes the fault
		tc.Must(primary.Kill(tc.Ctx))
		killed := time.Now()
		err := writeOnce(harness.Deadline(t, 4*time.Minute), dsn)
		outage := time.Since(killed)
		end()
		tc.Must(primary.Restart(tc.Ctx))
		elections := tc.AwaitRedundancy().Epoch - before.Epoch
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
