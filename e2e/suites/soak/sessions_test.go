// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestSoakSessions changes the primary PGQ_ROUNDS times under a gateway's clients, rotating through the faults.
// No acknowledged row may be lost or duplicated, each in-doubt commit must be reported correctly, and none may be
// retried.
func TestSoakSessions(t *testing.T) {
	needs.Declare(t, needs.Long)
	soakSessions(t, harness.Image())
}

// TestSoakOldGateway is TestSoakSessions with the last release's gateway, as in the middle of an update.
func TestSoakOldGateway(t *testing.T) {
	needs.Declare(t, needs.Long)
	all := release.All()
	soakSessions(t, harness.ReleasedImage(t, all[len(all)-1]))
}

func soakSessions(t *testing.T, gatewayImage string) {
	rounds := harness.Rounds(t, 20)
	tc := harness.StartIdleCluster(t, harness.Options{Minutes: 10 + rounds})
	tc.RestartGatewayOn(gatewayImage)
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address, Writers: 4})
	tc.Must(err)
	for done := 0; done < rounds; done += 20 { // a run that is cut off has shown something too
		tc.CommitThroughFaults(address, min(20, rounds-done), harness.KillInit, harness.SwitchOver, harness.StopPrimary, harness.KillPostmaster, harness.PausePrimary)
	}
	tc.StopAndVerify()
}
