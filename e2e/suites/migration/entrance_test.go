// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestVerdictIsTheClients: whenever the application cannot work, the status has a critical problem, which ends with its cause.
// The checks behind that leave no line in any log.
func TestVerdictIsTheClients(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	s := newPlainShop(t, "15", func(*harness.Project) string { return "localhost/library/postgres:15" })
	s.swap("--nodes 1")
	filter := func(service, rule string) string {
		return "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' $(docker compose ps -q " + service + ")) iptables " + rule
	}
	const closePort, readOnly = "-A INPUT ! -i lo -p tcp --dport 5432 --syn -j DROP", "docker compose exec -T db1 pgquorum config set default_transaction_read_only="
	for _, fault := range []struct{ begin, end, says string }{
		{readOnly + "on", readOnly + "off", "writes_refused"},
		{filter("db1", closePort), filter("db1", "-F INPUT"), "found no server within 10s: unreachable"},
		{filter("db", closePort), filter("db", "-F INPUT"), "Open its port 5432"},
		{"docker compose stop db", "docker compose start db", "gateway_gone"},
	} {
		s.Sh(fault.begin)
		s.Await(firstNodeSays, fault.says)
		s.Sh("! " + asApp("delete from orders where false"))
		s.Sh(fault.end)
		s.Await("docker compose exec -T db1 pgquorum status", "is healthy")
		s.work("after " + fault.says)
	}
	s.Sh("docker compose logs >logs; ! grep -e pgquorum_probe -e template0 -e 'startup packet' logs")
}
