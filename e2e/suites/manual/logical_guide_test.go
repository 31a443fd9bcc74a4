// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLogicalGuide follows docs/guides/replicate.md#logical-replication in a swapped project.
func TestLogicalGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	const slots = inDB + `psql -XAt -U app shop -c "SELECT string_agg(slot_name || '=' || failover, ' ' ORDER BY slot_name) || '.' FROM pg_replication_slots WHERE slot_type = 'logical'"`
	s.run(inDB + "pgquorum config set wal_level=logical; " + inDB + "pgquorum restart")
	s.awaitRedundancy()
	s.run(s.block("logical-create-slot"), "(cdc,")
	s.run(s.block("logical-create-slot", "'cdc'", "'old'", "failover => true", "failover => false"), "(old,")
	s.Await(slots, "cdc=true old=true.")
	s.run(s.block("logical-convert-slot"), "ALTER_REPLICATION_SLOT")
	s.run(s.block("logical-drop-slot"))
	s.run(slots, "cdc=true.")
}
