// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOperateGuide follows docs/guides/operate.md in a swapped project.
func TestOperateGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	s.run(s.block("operate-pause"))
	s.run(s.block("operate-status"), "primary   db1", "PAUSED")
	s.run(s.block("operate-switchover"), "is the primary now")
	s.run(s.block("operate-resume"))
	status := s.run(s.block("operate-wait"), "redundant yes")
	if strings.Contains(status, "primary   db1") || strings.Contains(status, "PAUSED") {
		t.Fatal("db1 is still the primary, or failover is still paused")
	}

	s.Sh("echo PGQUORUM_DRAIN=2s >>pgquorum-db/settings.env")
	const gatewayStart, epoch = `$(docker inspect -f '{{.State.StartedAt}}' $(docker compose ps -q db))`, `$(` + inDB + `pgquorum status --json | sed -n 's/^  "epoch": \(.*\),/\1/p')`
	s.run("start="+gatewayStart+" epoch="+epoch+"\n"+s.block("operate-rolling")+"\n"+
		`[ "$start" != "`+gatewayStart+`" ] || echo "the same gateway, and $((`+epoch+` - epoch)) switchover"`, "the same gateway, and 1 switchover")
	for _, service := range []string{"db1", "db2", "db3"} {
		s.run("docker compose exec -T "+service+" printenv PGQUORUM_DRAIN", "2s")
	}

	s.run(s.block("operate-delete-volume", "shop_", s.Name+"_"))
	s.run(s.block("operate-wait"), "redundant yes")
	s.Await(strings.Replace(countOrders, " db ", " db2 ", 1), "1000")
	s.run(s.block("operate-empty-volume"))
	s.run(`docker compose exec -T db2 sh -c 'ls "${PGDATA%/*/*}"/.aside-*/pgquorum-cluster/data'`, "PG_VERSION")
	s.run(s.block("operate-wait"), "redundant yes")
	s.Await(strings.Replace(countOrders, " db ", " db2 ", 1), "1000")
	s.run(inDB+"pgquorum verify 2>&1", "db1: no damage", "db2: no damage", "db3: no damage")
	s.run(s.block("cli-report")+"; cat report.txt", "db1", "db2", "db3")
}
