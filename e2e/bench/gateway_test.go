// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// gatewayBench is what the parts of TestBenchGateway share.
type gatewayBench struct {
	t             *testing.T
	rounds        int
	key           string // of the gateways
	image         string // made of e2e/pools/Dockerfile
	mounts        []string
	shared        *harness.Cluster // three nodes; nil until a part needs them
	sharedGateway docker.Container // their gateway
}

// newGatewayBench builds the image and the program of the clients.
func newGatewayBench(t *testing.T, rounds int) *gatewayBench {
	b := &gatewayBench{t: t, rounds: rounds, key: rand.Text() + rand.Text()}
	res, err := docker.Run(harness.Deadline(t, 15*time.Minute), nil, "docker", "build", "-q", "-t", "pgquorum-pools", "--build-arg", "BASE="+harness.OfficialImage(t, "18"), "e2e/pools")
	if err != nil {
		t.Fatal(err)
	}
	b.image = strings.TrimSpace(res.Stdout)
	sources, err := filepath.Abs("e2e/pools")
	if err != nil {
		t.Fatal(err)
	}
	program := t.TempDir()
	if _, err := docker.Run(harness.Deadline(t, 5*time.Minute), []string{"CGO_ENABLED=0"}, "go", "build", "-o", program, "./e2e/pools"); err != nil {
		t.Fatal(err)
	}
	b.mounts = []string{"-v", sources + ":/pools:ro", "-v", program + ":/go:ro"}
	return b
}

// TestBenchGateway prints the outages that clients see through a gateway, and its overhead. It
// fails only if something does not recover or an acknowledged row is lost.
func TestBenchGateway(t *testing.T) {
	b := newGatewayBench(t, harness.Rounds(t, 4))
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
func (b *gatewayBench) cluster() *harness.Cluster {
	if b.shared == nil {
		b.shared = harness.StartIdleCluster(b.t, harness.Options{
			Args: []string{"-c", "max_connections=700"},
			Env:  map[string]string{"PGQUORUM_LOG_LEVEL": "info"},
		})
		b.key = b.shared.GatewayKey()
		b.sharedGateway = harness.StartGatewayIn(b.t, b.shared.Project()+"_default", strings.Join(b.shared.Nodes(), ","), b.key)
		_, err := b.shared.SQL(b.shared.Ctx, b.shared.PrimaryNode(), poolRows)
		b.shared.Must(err)
	}
	return b.shared
}

const poolRows = "create table pool_rows (run text, worker int, number bigint)"

// startTool starts a program of the image of e2e/pools.
func (b *gatewayBench) startTool(network, name string, env []string, args ...string) docker.Container {
	b.t.Helper()
	return harness.StartContainer(b.t, docker.Options{
		Image: b.image, Args: args, Env: env,
		Flags: append([]string{"--init", "--network", network, "--network-alias", name}, b.mounts...),
	})
}

// startNodeAndGateway starts a cluster of one node, which commits as plain Postgres does, and a gateway to it. args are
// for Postgres.
func (b *gatewayBench) startNodeAndGateway(args ...string) (where string, node, gateway docker.Container) {
	b.t.Helper()
	where = harness.NewNetwork(b.t)
	node = harness.StartServer(b.t, docker.Options{
		Env:   []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_GATEWAY_KEY=" + b.key},
		Flags: []string{"--network", where, "-h", "pg1", "--network-alias", "pg1", "--shm-size", "256m", "-v", harness.NewVolume(b.t) + ":/var/lib/postgresql"},
		Args:  slices.Concat([]string{"postgres"}, sameSettings, args),
	})
	return where, node, harness.StartGatewayIn(b.t, where, "pg1", b.key)
}
