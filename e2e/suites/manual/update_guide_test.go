// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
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
