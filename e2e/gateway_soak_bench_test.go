// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestSoakSessions changes the primary PGQ_BENCH_ROUNDS times under a gateway's clients, rotating through the faults.
// No acknowledged row may be lost or duplicated, each in-doubt commit must be reported correctly, and none may be
// retried.
func TestSoakSessions(t *testing.T) {
	rounds := envInt(t, "PGQ_BENCH_ROUNDS", 200)
	tc := startIdleCluster(t, clusterOptions{project: "pgq-sessions", port: 25571, minutes: 10 + rounds/2})
	tc.must(tc.Up(tc.ctx, stack.Gateway))
	address, err := tc.Address()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address, Writers: 4})
	tc.must(err)
	for done := 0; done < rounds; done += 20 { // a run that is cut off has shown something too
		tc.commitThroughFaults(address, min(20, rounds-done), killInit, switchOver, stopPrimary, killPostmaster, pausePrimary)
	}
	tc.stopAndVerify()
}
