// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestEveryStep takes a real application from the plain server through all that pgquorum offers, and back. It writes all the
// time, and each step ends with a search for every acknowledged row.
func TestEveryStep(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	newer := harness.OfficialImage(t, "18")
	p := startProjectOn(t, "15", newer)
	p.shareBackups()
	step := func(name, script string, patterns ...string) {
		p.during(name, []string{first}, func() { p.run(first, script, patterns...) })
	}
	const command = "docker compose exec -T db pgquorum "

	step("the swap", initLine+" --backup "+sharedBackups+"; docker compose up -d; "+command+"status --wait; "+command+"backup --wait")

	p.run(first, psql("CREATE TABLE notes AS SELECT 'kept' AS note"))
	moment := strings.TrimSpace(p.sh(first, psql("SELECT to_json(now())#>>'{}'")))
	p.run(first, psql("DROP TABLE notes"))
	step("a table brought back", "MOMENT="+moment+" DATABASE=feeds TABLE=notes OWNER=feeds\n"+p.block("restore-table"))

	step("the upgrade", "docker tag "+newer+" postgres:18; sed -i s/postgres:15/postgres:18/ compose.yml\n"+p.block("swap-upgrade"), "upgraded to Postgres 18")
	step("three machines", p.block("spread"))
	p.run(first, p.block("spread-status"), `redundant +yes`)
	p.run(first, nodeCommand+"upgrade --finish; "+nodeCommand+"switchover db2")

	step("PGDATA for the plain server", `sed -i '/POSTGRES_PASSWORD/a\      PGDATA: /var/lib/postgresql/data' compose.yml; `+initLine+"; "+deployLine)
	p.leave(first, first)
	p.run(first, psql("SELECT note, current_setting('server_version_num')::int / 10000 FROM notes"), `^kept\|18\n$`)
}
