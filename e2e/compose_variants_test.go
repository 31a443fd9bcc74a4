// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// TestVariants starts the override files in compose/ as their headers describe. HAProxy routes by the
// Patroni-compatible health checks, and a cluster of three grows to five, of which two may die.
func TestVariants(t *testing.T) {
	onlyVariants(t)
	const port = 25451
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	tc := newClusterFromCopy(t, root, "pgq-variants", port, filepath.Join(compose, "haproxy.yml"), filepath.Join(compose, "five.yml"))
	env := append(tc.Environ(), "HAPROXY_IMAGE="+haproxyImage(t), fmt.Sprintf("HAPROXY_PORT=%d", port+5), fmt.Sprintf("HAPROXY_READ_PORT=%d", port+6))
	up := func(file string) {
		text, err := os.ReadFile(filepath.Join(compose, file))
		tc.must(err)
		_, command, _ := strings.Cut(string(text), "\n#   docker compose ")
		command, _, _ = strings.Cut(command, "\n")
		if want := "-f docker-compose.yml -f " + file + " up -d"; command != want {
			t.Fatalf("the head of %s has the command %q, not %q", file, command, want)
		}
		_, err = docker.RunIn(tc.ctx, compose, env, "bash", "-c", "docker compose "+command)
		tc.must(err)
	}
	up("haproxy.yml")
	tc.waitRedundant(90 * time.Second)

	address, err := tc.Address()
	tc.must(err)
	through := func(n int) string {
		return strings.Replace(address, fmt.Sprintf(":%d/", port), fmt.Sprintf(":%d/", port+n), 1)
	}
	tc.waitRoleAt(through(5), false)
	tc.waitRoleAt(through(6), true)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: through(5)})
	tc.must(err)
	tc.waitForWrite()
	first := tc.primary()
	tc.killAndAwaitFailover(first)
	tc.waitForWrite()
	outage, _ := tc.ledger.Snapshot().Outage()
	t.Logf("writes through HAProxy stopped for %s", outage.Round(time.Millisecond))
	tc.must(tc.container(first).Restart(tc.ctx))
	tc.waitRedundant(60 * time.Second)
	tc.stopAndVerify()

	up("five.yml")
	ctx, cancel := tc.withTimeout(90 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "five nodes", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err == nil && (!st.Redundant || len(st.Members) != 5) {
			err = errors.New(st.String())
		}
		return err
	}))
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address})
	tc.must(err)
	tc.waitForWrite()
	p := tc.primary()
	tc.must(tc.container(tc.otherNode(p)).Kill(tc.ctx))
	tc.killAndAwaitFailover(p)
	tc.waitForWrite()
	tc.stopAndVerify()
}

// haproxyImage builds an image with Debian's HAProxy.
func haproxyImage(t *testing.T) string {
	t.Helper()
	const name = "localhost/haproxy"
	dir := t.TempDir()
	text := "FROM " + officialImage(t, "18") + "\nRUN apt-get update -qq -o Acquire::Check-Valid-Until=false && " +
		"DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends haproxy >/dev/null\nENTRYPOINT []\n"
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := docker.Command(deadline(t, 3*time.Minute), "build", "-q", "-t", name, dir); err != nil {
		t.Fatal(err)
	}
	return name
}
