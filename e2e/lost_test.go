// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"context"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestLostNodes does what docs/lost-nodes.md says, with two nodes that hold data and a witness. First the only copy is lost that has the last
// commits, then all nodes but a standby. Each time the volumes that may have more come back, and take no part.
func TestLostNodes(t *testing.T) {
	onlyVariants(t)
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	w := copyStack(t, root, "pgq-lost", 25511, filepath.Join(compose, "witness.yml"))
	page := openPage(t, "lost-nodes.md", w.Environ())
	page.dir = compose
	w.must(w.Up(w.ctx))
	w.redundant(90 * time.Second)
	first := w.primary()
	left := map[string]string{"pg1": "pg2", "pg2": "pg1"}[first]
	page.set("NODE", left)

	w.write("both")
	w.must(w.container(left).Kill(w.ctx))
	w.t.Log("one copy: " + w.write("one"))
	w.must(w.container(first).Kill(w.ctx))
	w.must(w.container(left).Restart(w.ctx))
	w.tells(left, "pgquorum health", "pgquorum failover", 0)
	if said := page.refused("pgquorum failover"); !strings.Contains(said, first+" may hold acknowledged commits") {
		t.Errorf("it says %s", said)
	}
	page.next("--may-lose-commits")
	w.holds(left, "both")
	w.standsAside(first)
	w.must(w.Wipe(w.ctx, first))
	w.must(w.Up(w.ctx))
	w.redundant(90 * time.Second)

	w.must(w.container(left).Kill(w.ctx))
	w.must(w.container("pg3").Kill(w.ctx))
	page.set("NODE", first)
	w.tells(first, "pgquorum health", "pgquorum recover", 0)
	said := page.next("pgquorum recover")
	t.Log(said)
	if !strings.Contains(said, "The last commit that "+first+" has is of ") {
		t.Error("it does not say how new the data are")
	}
	page.set("CLUSTER", said[strings.LastIndex(said, "recover ")+len("recover "):][:32])
	page.next("pgquorum recover $CLUSTER")
	w.holds(first, "both")
	for _, n := range []string{left, "pg3"} {
		w.standsAside(n)
	}
	for _, n := range []string{left, "pg3"} {
		w.must(w.Wipe(w.ctx, n))
	}
	w.must(w.Up(w.ctx))
	w.redundant(90 * time.Second)
	w.everyCopy("both")
}

// set gives a variable of the reader's shell a value.
func (p *page) set(name, value string) {
	p.blocks[0] = "export " + name + "=" + value + "\n" + p.blocks[0]
}

// refused is next for a command that has to be refused.
func (p *page) refused(holds string) string {
	p.t.Helper()
	p.blocks[0] = strings.Replace(p.blocks[0], "docker", "! docker", 1)
	said := p.next(holds)
	p.t.Log(said)
	return said
}

// holds waits until a node is the primary, and compares its notes.
func (w *world) holds(node, want string) {
	w.t.Helper()
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, node+" to serve", func(ctx context.Context) error {
		if p, err := w.Primary(ctx); err != nil || p != node {
			return errors.Join(err, errors.New("the primary is "+p))
		}
		got, err := w.sql(ctx, node, listNotes)
		return errors.Join(err, not(got != want, "it holds "+got))
	}))
}

// everyCopy is everywhere, but for a witness.
func (w *world) everyCopy(want string) {
	w.t.Helper()
	for _, n := range []string{"pg1", "pg2"} {
		if got, err := w.sql(w.ctx, n, listNotes); err != nil || got != want {
			w.t.Errorf("%s holds %q: %v", n, got, err)
		}
	}
}

// standsAside starts a node on its old volume. It says why it takes no part, and changes nothing.
func (w *world) standsAside(node string) {
	w.t.Helper()
	w.must(w.container(node).Restart(w.ctx))
	w.tells(node, "pgquorum status", "go on without", 2)
	if got, err := w.exec(w.ctx, node, "pgrep -c postgres || true"); err != nil || got != "0" {
		w.t.Errorf("%s: %s processes of Postgres, %v", node, got, err)
	}
}
