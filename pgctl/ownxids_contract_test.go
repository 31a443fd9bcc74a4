// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import "testing"

// TestContractOwnXIDs: the node calls a barrier its own, and no transaction of a client (PROTOCOL 16.20).
func TestContractOwnXIDs(t *testing.T) {
	w := newTestCluster(t)
	a, _, _ := w.primaryAndTwoStandbys()
	clients := NewGatewayClients(a.Postgres)
	before := parseUint(w.sql(a, "SELECT pg_current_xact_id()")[0][0])
	_, err := a.writeBarrier(w.ctx, settleBarrier, "on")
	if w.must(err); !clients.OwnsXIDs([]uint64{before + 1}) || clients.OwnsXIDs([]uint64{before, before + 1}) {
		t.Errorf("after a client's transaction %d, the node's own are %v", before, a.supervisor.current().ownXIDs.xids)
	}
}
