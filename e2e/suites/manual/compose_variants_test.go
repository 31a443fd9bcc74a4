// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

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
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestVariants starts the override files in compose/ as their headers describe. HAProxy routes by the
// Patroni-compatible health checks, and a cluster of three grows to five, of which two may die.
func TestVariants(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	tc := harness.NewClusterFromCopy(t, root, filepath.Join(compose, "haproxy.yml"), filepath.Join(compose, "five.yml"))
	spare := tc.Slot.SparePorts()
	env := append(tc.Environ(), "HAPROXY_IMAGE="+haproxyImage(t), fmt.Sprintf("HAPROXY_PORT=%d", spare[0]), fmt.Sprintf("HAPROXY_READ_PORT=%d", spare[1]))
	up := func(file string) {
		text, err := os.ReadFile(filepath.Join(compose, file))
		tc.Must(err)
		_, command, _ := strings.Cut(string(text), "\n#   docker compose ")
		command, _, _ = strings.Cut(command, "\n")
		if want := "-f docker-compose.yml -f " + file + " up -d"; command != want {
			t.Fatalf("the head of %s has the command %q, not %q", file, command, want)
		}
		_, err = docker.RunIn(tc.Ctx, compose, env, "bash", "-c", "docker compose "+command)
		tc.Must(err)
	}
	up("haproxy.yml")
	tc.AwaitRedundancy()

	address, err := tc.Address()
	tc.Must(err)
	through := func(port int) string {
		return strings.Replace(address, fmt.Sprintf(":%d/", tc.Slot.Port), fmt.Sprintf(":%d/", port), 1)
	}
	tc.WaitRoleAt(through(spare[0]), false)
	tc.WaitRoleAt(through(spare[1]), true)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: through(spare[0])})
	tc.Must(err)
	tc.WaitForWrite()
	first := tc.PrimaryNode()
	tc.KillAndAwaitFailover(first)
	tc.WaitForWrite()
	outage, _ := tc.Ledger.Snapshot().Outage()
	t.Logf("writes through HAProxy stopped for %s", outage.Round(time.Millisecond))
	tc.Must(tc.ContainerOf(first).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	tc.StopAndVerify()

	up("five.yml")
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "five nodes", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err == nil && (!st.Redundant || len(st.Members) != 5) {
			err = errors.New(st.String())
		}
		return err
	}))
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address})
	tc.Must(err)
	tc.WaitForWrite()
	p := tc.PrimaryNode()
	tc.Must(tc.ContainerOf(tc.OtherNode(p)).Kill(tc.Ctx))
	tc.KillAndAwaitFailover(p)
	tc.WaitForWrite()
	tc.StopAndVerify()
}

// haproxyImage builds an image with Debian's HAProxy.
func haproxyImage(t *testing.T) string {
	t.Helper()
	const name = "localhost/haproxy"
	dir := t.TempDir()
	text := "FROM " + harness.OfficialImage(t, "18") + "\nRUN apt-get update -qq -o Acquire::Check-Valid-Until=false && " +
		"DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends haproxy >/dev/null\nENTRYPOINT []\n"
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := docker.Command(harness.Deadline(t, harness.HangTimeout), "build", "-q", "-t", name, dir); err != nil {
		t.Fatal(err)
	}
	return name
}
