// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// gatewayBench is what the parts of TestBenchGateway share.
type gatewayBench struct {
	t             *testing.T
	rounds        int
	key           string // of the gateways
	image         string // made of e2e/pools/Dockerfile
	mounts        []string
	shared        *testCluster     // three nodes; nil until a part needs them
	sharedGateway docker.Container // their gateway
}

// newGatewayBench builds the image and the program of the clients.
func newGatewayBench(t *testing.T, rounds int) *gatewayBench {
	b := &gatewayBench{t: t, rounds: rounds, key: rand.Text() + rand.Text()}
	res, err := docker.Run(deadline(t, 15*time.Minute), nil, "docker", "build", "-q", "-t", "pgquorum-pools", "--build-arg", "BASE="+officialImage(t, "18"), "pools")
	if err != nil {
		t.Fatal(err)
	}
	b.image = strings.TrimSpace(res.Stdout)
	sources, err := filepath.Abs("pools")
	if err != nil {
		t.Fatal(err)
	}
	program := t.TempDir()
	if _, err := docker.Run(deadline(t, 5*time.Minute), []string{"CGO_ENABLED=0"}, "go", "build", "-o", program, "./pools"); err != nil {
		t.Fatal(err)
	}
	b.mounts = []string{"-v", sources + ":/pools:ro", "-v", program + ":/go:ro"}
	return b
}

// TestBenchGateway prints the outages that clients see through a gateway, and its overhead. It
// fails only if something does not recover or an acknowledged row is lost.
func TestBenchGateway(t *testing.T) {
	b := newGatewayBench(t, envInt(t, "PGQ_BENCH_ROUNDS", 4))
	parts := []struct {
		name string
		run  func() string
	}{
		{"pools", func() string { return b.pools(poolPaths...) }}, {"kept", func() string { return b.pools("kept") }}, {"clients", b.clients}, {"logins", b.logins}, {"throughput", b.throughput}, {"crowd", b.crowd}, {"memory", b.memory},
	}
	only, known := strings.Fields(os.Getenv("PGQ_BENCH_PART")), 0
	for _, p := range parts {
		if len(only) == 0 && p.name != "kept" || slices.Contains(only, p.name) {
			known++
			t.Logf("%s\n%s", p.name, p.run())
		}
	}
	if known < len(only) {
		t.Errorf("not all of %q are parts", only)
	}
}

// cluster returns the shared idle cluster, starting it and its gateway on first use.
func (b *gatewayBench) cluster() *testCluster {
	if b.shared == nil {
		b.shared = startIdleCluster(b.t, clusterOptions{
			project: "pgq-bench-gateway", port: 26461, args: []string{"-c", "max_connections=700"},
			env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"},
		})
		b.key = b.shared.gatewayKey()
		b.sharedGateway = b.startGateway(b.shared.Project()+"_default", strings.Join(b.shared.Nodes(), ","))
		_, err := b.shared.sql(b.shared.ctx, b.shared.primary(), poolRows)
		b.shared.must(err)
	}
	return b.shared
}

const poolRows = "create table pool_rows (run text, worker int, number bigint)"

// startTool starts a program of the image of e2e/pools.
func (b *gatewayBench) startTool(network, name string, env []string, args ...string) docker.Container {
	b.t.Helper()
	return startContainer(b.t, docker.Options{
		Image: b.image, Args: args, Env: env,
		Flags: append([]string{"--init", "--network", network, "--network-alias", name}, b.mounts...),
	})
}

// startNodeAndGateway starts a cluster of one node, which commits as plain Postgres does, and a gateway to it. args are
// for Postgres.
func (b *gatewayBench) startNodeAndGateway(args ...string) (where string, node, gateway docker.Container) {
	b.t.Helper()
	where = newNetwork(b.t)
	node = startServer(b.t, docker.Options{
		Env:   []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_GATEWAY_KEY=" + b.key},
		Flags: []string{"--network", where, "-h", "pg1", "--network-alias", "pg1", "--shm-size", "256m", "-v", newVolume(b.t) + ":/var/lib/postgresql"},
		Args:  slices.Concat([]string{"postgres"}, sameSettings, args),
	})
	return where, node, b.startGateway(where, "pg1")
}

// startGateway starts a gateway, which has the name "gateway" in the network of its nodes.
func (b *gatewayBench) startGateway(network, peers string) docker.Container {
	b.t.Helper()
	g := startContainer(b.t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: []string{"PGQUORUM_PEERS=" + peers, "PGQUORUM_GATEWAY_KEY=" + b.key},
		Flags: []string{"--network", network, "--network-alias", "gateway", "--tmpfs", "/var/lib/postgresql"},
	})
	if err := docker.Wait(deadline(b.t, time.Minute), "the gateway to be ready", func(ctx context.Context) error { return gatewayReady(ctx, g) }); err != nil {
		b.t.Fatal(err)
	}
	return g
}
