// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestDisasterGuide types the commands of docs/guides/troubleshooting.md#nodes-are-lost-for-good in a swapped project, which loses two nodes for
// good. The suites membership and failover bring about lost and discarded commits; here those commands only have to get through db.
func TestDisasterGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	for _, id := range []string{"failover-safe", "failover-forced"} {
		before := s.Primary("db")
		s.run(s.block(id), "is the primary now")
		s.awaitRedundancy()
		if s.Primary("db") == before {
			t.Fatalf("%s is still the primary", before)
		}
	}
	s.run(s.block("discarded-list"), "discarded")
	s.Sh(`docker compose exec -T db1 sh -c 'printf "id\n7\n" >/tmp/orders.csv'`)
	s.run("NODE=db1 DIR=/tmp FILE=orders.csv OWNER=app DATABASE=shop TABLE=orders\n"+s.block("discarded-load"), "COPY 1")

	s.Sh("docker compose kill db2 db3")
	s.Await("docker compose exec -T db1 pgquorum health 2>&1", "pgquorum recover")
	dryRun := s.run("NODE=db1\n"+s.block("recover-dry-run"), "Nothing was done yet")
	cluster := regexp.MustCompile(`\b[0-9a-f]{32}\b`).FindString(dryRun)
	s.run("NODE=db1 CLUSTER="+cluster+"\n"+s.block("recover-confirm"), "db1 continues alone")
	s.Await(inDB+"psql -XAt -U app shop -c 'UPDATE orders SET id = id'", "UPDATE 1000")

	s.Sh("docker compose rm -sf db2 db3; docker volume rm " + s.Name + "_db2 " + s.Name + "_db3; docker compose up -d db2 db3")
	s.awaitRedundancy()
	s.Await(strings.Replace(countOrders, " db ", " db3 ", 1), "1000")
}
