// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// site is a swapped project whose gateway another one can reach.
type site struct {
	shop
	servers string // for PGQUORUM_FOLLOW
}

// newSite saves the compose file of a new database, with both ports of db published on an address of this machine.
func newSite(t *testing.T, host string) site {
	s := newShop(t, "new-project")
	ports := s.SparePorts()
	writes, reads := fmt.Sprint(host, ":", ports[0]), fmt.Sprint(host, ":", ports[1])
	s.Sh(fmt.Sprintf(`sed -i '/^    image:/a\    ports: ["%s:5432", "%s:5433"]' compose.yml`, writes, reads))
	return site{s, writes + "," + reads}
}

func (s site) sql(statements string, want ...string) {
	s.T.Helper()
	s.run(inDB+"psql -X -v ON_ERROR_STOP=1 -U postgres <<'END'\n"+statements+"\nEND", want...)
}

// awaitOrders waits until the read port shows so many orders.
func (s site) awaitOrders(n int) {
	s.T.Helper()
	s.Await(`docker compose exec -T -e PGPASSWORD=change-me db psql -XAtw -h db -p 5433 -U postgres -c "SELECT count(*) || ' orders' FROM orders"`,
		fmt.Sprint(n, " orders"))
}

// switchOverUnderFollowers moves the primary from db1 to db2. The three followers' slots must go from the other nodes, which they
// cannot choose through the gateway. That of a node that is down must stay.
func (s site) switchOverUnderFollowers() {
	s.T.Helper()
	on := func(node, sql string) string {
		return "docker compose exec -T " + node + ` psql -XAt -U postgres -c "` + sql + `"`
	}
	const (
		theirs = " FROM pg_replication_slots WHERE starts_with(slot_name, 'pgquorum_follow_')"
		count  = "SELECT count(*) FILTER (WHERE active) || ' used, ' || count(*) FILTER (WHERE NOT active) || ' unused'" + theirs
		down   = "pgquorum_follow_down"
	)
	s.Await(on("db1", count), "3 used, 0 unused")
	// db3 gets what an earlier visit would have left.
	names := s.Sh(on("db1", "SELECT string_agg(slot_name, ',')"+theirs))
	s.run(on("db3", "SELECT count(pg_create_physical_replication_slot(name, true)) FROM unnest('{"+names+","+down+"}'::name[]) name"), "4")
	s.run(inDB+"pgquorum switchover db2", "is the primary now")
	s.Await(on("db2", count), "3 used, 0 unused")
	s.Await(on("db1", count), "0 used, 0 unused")
	s.Await(on("db3", count), "0 used, 1 unused")
	s.run("docker compose logs db1 db3 | grep 'streams from another member'")
	s.run(on("db3", "SELECT pg_drop_replication_slot('"+down+"')"))
}

// TestStandbyClusterGuide lets one swapped project follow another through its gateway and a switchover, and then trade places with it.
func TestStandbyClusterGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	// Containers cannot reach the host's loopback address, but that of any bridge.
	bridge, err := docker.Command(harness.Deadline(t, harness.HangTimeout), "network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", harness.NewNetwork(t))
	host := strings.TrimSpace(bridge.Stdout)
	if err != nil || host == "" {
		t.Fatalf("a new network has no address: %v", err)
	}
	first, second := newSite(t, host), newSite(t, host)
	first.Swap("")
	first.awaitRedundancy()
	first.sql(first.block("follow-role") + ";\n" + first.block("follow-rewind") + ";\nCREATE TABLE orders AS SELECT 1 AS id")
	first.run(inDB + "pgquorum hba add 'host replication,all mover all scram-sha-256'")

	second.run(second.block("follow-start", "a1:5432,a2:5432,a3:5432", first.servers))
	second.run(inDB+"pgquorum status --wait", "healthy standby cluster", "3 of 3 nodes follow the source")
	second.awaitOrders(1)
	first.switchOverUnderFollowers()
	second.run(inDB+"pgquorum config set work_mem=9MB", "changes work_mem")
	second.run(inDB+"pgquorum reinit db3", "db3 was cloned again, and streams")
	second.run(inDB+"pgquorum promote --check", "work_mem")
	_, err = second.Try(second.block("follow-promote"))
	if err == nil || !strings.Contains(err.Error(), "still takes writes") {
		t.Fatalf("a promotion beside a running source: %v", err)
	}

	follow := harness.LineWith(first.block("follow-start", "a1:5432,a2:5432,a3:5432", second.servers), "PGQUORUM_FOLLOW=")
	first.run(follow + "\n" + first.block("operate-rolling-all"))
	first.sql("INSERT INTO orders VALUES (2)")
	first.run(inDB+"pgquorum demote", "these nodes follow the other site as a standby cluster: db1, db2, db3")
	second.run(second.block("follow-promote"), "the cluster is promoted")
	second.sql("INSERT INTO orders VALUES (3); SHOW work_mem", "9MB")
	second.awaitRedundancy()
	first.run(inDB+"pgquorum status --wait", "healthy standby cluster")
	first.awaitOrders(3)
}
