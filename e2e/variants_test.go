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

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// copyStack is a stack that does not run yet, with the compose files in a directory of their own. more are further ones, of which the
// test makes use too.
func copyStack(t *testing.T, root, project string, port int, more ...string) *world {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	w := &world{t: t, ctx: ctx, image: image()}
	w.must(os.Mkdir(filepath.Join(root, "compose"), 0o755))
	w.must(os.CopyFS(filepath.Join(root, "compose", "monitoring"), os.DirFS("../compose/monitoring")))
	for _, name := range []string{"docker-compose.yml", "five.yml", "witness.yml", "haproxy.yml", "haproxy.cfg"} {
		text, err := os.ReadFile(filepath.Join("..", "compose", name))
		w.must(err)
		w.must(os.WriteFile(filepath.Join(root, "compose", name), text, 0o644))
	}
	var err error
	w.Stack, err = stack.New(ctx, stack.Options{
		Project: project, Root: root, Image: image(), Port: port, Secrets: filepath.Join(t.TempDir(), "secrets"), Files: more,
	})
	w.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(w.Logs(context.Background()))
		}
		if err := w.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	w.must(w.Down(ctx, true)) // what a killed run has left
	return w
}

// onlyVariants skips a test outside "make variants", for which "make test" has no time.
func onlyVariants(t *testing.T) {
	t.Helper()
	if os.Getenv("PGQ_VARIANTS") == "" {
		t.Skip("played by make variants")
	}
}

// TestVariants starts the files that stand beside docker-compose.yml as their heads say: HAProxy leads to the primary by Patroni's
// health checks, and a cluster of three becomes one of five, of which two may die.
func TestVariants(t *testing.T) {
	onlyVariants(t)
	const port = 25451
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	w := copyStack(t, root, "pgq-variants", port, filepath.Join(compose, "haproxy.yml"), filepath.Join(compose, "five.yml"))
	env := append(w.Environ(), "HAPROXY_IMAGE="+haproxy(t), fmt.Sprintf("HAPROXY_PORT=%d", port+5), fmt.Sprintf("HAPROXY_READ_PORT=%d", port+6))
	up := func(file string) {
		text, err := os.ReadFile(filepath.Join(compose, file))
		w.must(err)
		_, command, _ := strings.Cut(string(text), "\n#   docker compose ")
		command, _, _ = strings.Cut(command, "\n")
		if want := "-f docker-compose.yml -f " + file + " up -d"; command != want {
			t.Fatalf("the head of %s has the command %q, not %q", file, command, want)
		}
		_, err = docker.RunIn(w.ctx, compose, env, "bash", "-c", (&page{}).client()+"docker compose "+command)
		w.must(err)
	}
	up("haproxy.yml")
	w.redundant(90 * time.Second)

	address, err := w.Address()
	w.must(err)
	through := func(n int) string {
		return strings.Replace(address, fmt.Sprintf(":%d/", port), fmt.Sprintf(":%d/", port+n), 1)
	}
	w.leads(through(5), false)
	w.leads(through(6), true)
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: through(5)})
	w.must(err)
	w.writes()
	first := w.primary()
	w.failsOver(first)
	w.writes()
	outage, _ := w.ledger.Snapshot().Outage()
	t.Logf("nobody wrote through HAProxy for %s", outage.Round(time.Millisecond))
	w.must(w.container(first).Restart(w.ctx))
	w.redundant(60 * time.Second)
	w.finish()

	up("five.yml")
	ctx, cancel := w.limit(90 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "five nodes", func(ctx context.Context) error {
		st, err := w.AnyStatus(ctx)
		if err == nil && (!st.Redundant || len(st.Members) != 5) {
			err = errors.New(st.String())
		}
		return err
	}))
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: address})
	w.must(err)
	w.writes()
	p := w.primary()
	w.must(w.container(w.other(p)).Kill(w.ctx))
	w.failsOver(p)
	w.writes()
	w.finish()
}

// leads waits until an address leads to a server in this role.
func (w *world) leads(address string, standby bool) {
	w.t.Helper()
	ctx, cancel := w.limit(20 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, fmt.Sprintf("a server with standby=%t", standby), func(ctx context.Context) error {
		c, err := pgx.Connect(ctx, address)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		var got bool
		if err := c.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&got); err != nil {
			return err
		}
		return not(got != standby, fmt.Sprintf("standby=%t", got))
	}))
}

// haproxy is an image with the real program, as Debian has it.
func haproxy(t *testing.T) string {
	t.Helper()
	const name = "localhost/haproxy"
	dir := t.TempDir()
	text := "FROM " + official(t, "18") + "\nRUN apt-get update -qq -o Acquire::Check-Valid-Until=false && " +
		"DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends haproxy >/dev/null\nENTRYPOINT []\n"
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := docker.Command(deadline(t, 3*time.Minute), "build", "-q", "-t", name, dir); err != nil {
		t.Fatal(err)
	}
	return name
}
