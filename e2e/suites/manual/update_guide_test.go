// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestUpdateGuide gives a swapped project a newer pgquorum, as docs/guides/upgrade.md does. The suite migration has the
// guide's other commands, which need a registry or two versions of Postgres.
func TestUpdateGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	newer := s.Name + "-newer"
	s.Sh("docker build -q -t " + newer + " - <<<$'FROM " + harness.Image() + "\\nRUN printf newer >>/usr/local/bin/pgquorum'")
	s.run(s.block("update-pgquorum", "pgquorum:18", newer))
	s.awaitRedundancy()
	for _, service := range []string{"db", "db1", "db2", "db3"} {
		s.run("docker compose exec -T "+service+" tail -c 5 /usr/local/bin/pgquorum", "newer")
	}
	s.run(countOrders, "1000")
}

// TestDumpAndRestoreGuide moves a swapped project to a new volume, as docs/guides/upgrade.md does.
func TestDumpAndRestoreGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	s.run("docker compose exec -T db1 pgquorum leave && rm compose.override.yml && docker compose up -d --remove-orphans --wait")
	s.run(s.block("swap-dump-all"))
	s.run("sed -i 's/ data:/ moved:/' compose.yml")
	loaded := s.run("exec 2>&1\n"+s.block("swap-load-all"), `role "app" already exists`, `database "shop" already exists`)
	if errors := strings.Count(loaded, "ERROR:"); errors != 2 {
		t.Errorf("the dump was loaded with %d errors, and the guide names two", errors)
	}
	s.Swap("")
	s.awaitRedundancy()
	s.run(countOrders, "1000")
}
