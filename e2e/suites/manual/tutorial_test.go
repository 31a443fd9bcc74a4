// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestTutorial types the commands of docs/tutorial.md, without a pause between them, and makes some of the mistakes that it names.
func TestTutorial(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "tutorial-project")
	fails := func(script, message string) {
		t.Helper()
		s.run("! ("+script+") 2>&1", message)
	}
	s.run(s.block("tutorial-start"), "SELECT 1000")
	fails("mkdir elsewhere; cd elsewhere; "+harness.LineWith(s.block("tutorial-swap"), " init "), `there is no file "/out/compose.yml"`)
	s.run(s.block("tutorial-swap"))
	s.run(s.block("tutorial-status"), "primary   db1", "redundant no, it is a cluster of one node", "can be restored")
	fails(inDB+"psql -U postgres shop -c 'SELECT 1'", `role "postgres" does not exist`)

	drops := s.run(s.block("tutorial-drop"), "public.orders")
	fails(inDB+"pgquorum dump --at '1d ago' -d shop", "the earliest recovery target is")
	s.run(s.block("tutorial-restore", dropTarget(s.block("tutorial-drops")), dropTarget(drops)), "COPY 1000")

	s.run(s.block("tutorial-lose"))
	volumes := s.Sh("docker volume ls -qf label=com.docker.compose.project=" + s.Name)
	if volumes != "" {
		t.Fatalf("these volumes have survived: %s", volumes)
	}
	s.run(s.block("tutorial-recover"), "primary   db1", " 1000\n(1 row)")

	s.run(s.block("tutorial-grow"), "redundant yes")
	fails(inDB+"pgquorum leave", "this container is not a data node")
	s.run(s.block("tutorial-kill"), "INSERT 0 1", "1001")
	s.run(s.block("tutorial-history"), "db1", s.Primary("db"))
	s.run(s.block("tutorial-rejoin"), "redundant yes")

	s.run(s.block("tutorial-leave"))
	s.Await(countOrders, "1001")
	s.run(inDB + "test ! -e /usr/local/bin/pgquorum")
}

// dropTarget returns the time in a list of drops at which the orders still existed.
func dropTarget(drops string) string {
	return strings.Fields(harness.LineWith(drops, "public.orders"))[0]
}
