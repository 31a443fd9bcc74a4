// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestConfigureGuide follows docs/guides/configure.md in a swapped project.
func TestConfigureGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	s.run(s.block("configure-variable"))
	s.awaitRedundancy()
	s.Await(inDB+"pgquorum config show", "PGQUORUM_TUNE")

	s.run(s.block("configure-set"), "A restart is pending for max_connections, shared_buffers")
	s.run(s.block("configure-restart"), "Postgres was restarted on")
	for _, node := range []string{"db1", "db2", "db3"} {
		s.Await("docker compose exec -T "+node+" psql -XAt -U app shop -c 'SHOW shared_buffers' -c 'SHOW max_connections'", "200MB\n60")
	}
	s.Await("! "+inDB+"psql -Xw -h localhost -U intern shop 2>&1", "pg_hba.conf rejects connection")
	s.run("docker compose exec -T db1 pgquorum log-level debug", "on db1, db2, db3")
}
