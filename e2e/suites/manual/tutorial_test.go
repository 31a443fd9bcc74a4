// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/manual"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestTutorial types the commands of docs/tutorial.md, without a pause between them.
func TestTutorial(t *testing.T) {
	needs.Declare(t, needs.Long)
	source := t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "compose.yml"), []byte(manual.Block(t, "tutorial-project")), 0o644); err != nil {
		t.Fatal(err)
	}
	p := harness.NewProject(t, source, "18")
	run := func(script string, want ...string) string {
		t.Helper()
		out := p.Sh(script)
		t.Logf("%s\n%s", script, out)
		if err := harness.ContainsAll(out, want); err != nil {
			t.Fatal(err)
		}
		return out
	}
	target := func(drops string) string { return strings.Fields(harness.LineWith(drops, "public.orders"))[0] }

	run(manual.Block(t, "tutorial-start"), "SELECT 1000")
	run(manual.Block(t, "tutorial-swap"))
	run(manual.Block(t, "tutorial-status"), "primary   db1", "redundant yes")
	drops := run(manual.Block(t, "tutorial-drop"), "public.orders")
	run(strings.Replace(manual.Block(t, "tutorial-restore"), target(manual.Block(t, "tutorial-drops")), target(drops), 1), "COPY 1000")
	run(manual.Block(t, "tutorial-kill"), "INSERT 0 1", "1001")
	run(manual.Block(t, "tutorial-history"), "db1", p.Primary("db"))
	run(manual.Block(t, "tutorial-rejoin"), "redundant yes")
	run(manual.Block(t, "tutorial-leave"))
	p.Await("docker compose exec -T db psql -U app shop -c 'SELECT count(*) FROM orders'", "1001")
	run("docker compose exec -T db test ! -e /usr/local/bin/pgquorum")
}
