// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestRestoreGuide follows docs/guides/restore.md in a swapped project: a table comes back, and the cluster goes back and forth.
func TestRestoreGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	followRestoreGuide(swappedShop(t, "--backup ./backups"), shop.awaitRedundancy)
}

// TestRestoreGuideInPlace does the same with a node in place.
func TestRestoreGuideInPlace(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "tutorial-project")
	s.run(s.block("tutorial-start"), "SELECT 1000")
	s.run(s.block("swap-one-node"))
	s.awaitNode()
	followRestoreGuide(s, shop.awaitNode)
}

func followRestoreGuide(s shop, await func(shop)) {
	settle := func(orders string) {
		s.T.Helper()
		await(s)
		s.Await(countOrders, orders)
		s.Await(inDB+"pgquorum status", "restorable to any time")
	}
	s.run(inDB + "pgquorum backup --wait")
	s.run(inDB + "psql -X -U app shop -c 'DROP TABLE orders'")
	drops := s.run(s.block("restore-drops"), "public.orders")
	moment := strings.Fields(harness.LineWith(drops, "public.orders"))[0]
	variables := "MOMENT=" + moment + " DATABASE=shop TABLE=orders OWNER=app\n"
	s.run(variables+s.block("restore-table"), "COPY 1000")
	s.run(addOrder)

	s.run(variables+s.block("restore-plan"), "Nothing was done yet")
	s.run(countOrders, "1001")
	s.run(variables+s.block("restore-confirm"), "the data is restored")
	settle("1000")
	s.run(s.block("restore-forth"))
	settle("1001")

	s.run(variables+s.block("restore-confirm"), "the data is restored")
	settle("1000")
	s.run(s.block("restore-finish"))
	s.run("! " + s.block("restore-forth"))
	s.run(countOrders, "1000")
}
