// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// shop is a Compose project of the manual, whose database is the service db. The guides' commands run in it as printed.
type shop struct{ *harness.Project }

const (
	inDB        = "docker compose exec -T db "
	countOrders = inDB + "psql -XAt -U app shop -c 'SELECT count(*) FROM orders'"
	addOrder    = inDB + "psql -X -U app shop -c 'INSERT INTO orders VALUES (1001)'"
)

// newShop saves the block with this id as the compose file. It starts nothing.
func newShop(t *testing.T, id string) shop {
	source := t.TempDir()
	err := os.WriteFile(filepath.Join(source, "compose.yml"), []byte(manual.Block(t, id)), 0o644)
	if err != nil {
		t.Fatal(err)
	}
	return shop{harness.NewProject(t, source, "18")}
}

// shopInPlace returns the tutorial's project with its thousand orders, once its node in place serves.
func shopInPlace(t *testing.T) shop {
	s := newShop(t, "tutorial-project")
	s.run(s.block("tutorial-start"), "SELECT 1000")
	s.SwapAsTyped("")
	s.awaitNode()
	return s
}

// swappedShop is shopInPlace with three nodes, once they are redundant. The flags are for init.
func swappedShop(t *testing.T, flags string) shop {
	s := newShop(t, "tutorial-project")
	s.run(s.block("tutorial-start"), "SELECT 1000")
	s.Swap(flags)
	s.awaitRedundancy()
	return s
}

// block returns a block of the manual. Replacements are pairs of an example value, which it must contain, and this test's value.
func (s shop) block(id string, replacements ...string) string {
	s.T.Helper()
	return harness.FilledBlock(s.T, id, replacements...)
}

// run returns the standard output of a script, which must succeed and print all that is wanted.
func (s shop) run(script string, want ...string) string {
	s.T.Helper()
	out := s.Sh(script)
	s.T.Logf("%s\n%s", script, out)
	err := harness.ContainsAll(out, want)
	if err != nil {
		s.T.Fatal(err)
	}
	return out
}

func (s shop) awaitRedundancy() {
	s.T.Helper()
	s.run(inDB+"pgquorum status --wait", "redundant yes")
}

func (s shop) awaitNode() {
	s.T.Helper()
	s.run(inDB+"pgquorum status --wait", "a cluster of one node")
}

// TestNewDatabase begins with a compose file that has never been started, and goes back to it.
func TestNewDatabase(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "new-project")
	s.run(s.block("swap"))
	s.run(s.block("new-query"), "a cluster of one node", "CREATE TABLE")
	const readNotes = "docker compose exec -T -e PGPASSWORD=change-me db psql -Xw -h db -U postgres -c 'TABLE notes'"
	s.run(readNotes, "0 rows")
	s.run(s.block("swap-back"))
	s.Await(readNotes, "0 rows")
	s.run(inDB + "test ! -e /usr/local/bin/pgquorum")
}
