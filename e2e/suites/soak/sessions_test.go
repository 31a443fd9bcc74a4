// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestSoakSessions changes the primary PGQ_ROUNDS times under a gateway's clients, rotating through the faults.
// No acknowledged row may be lost or duplicated, each in-doubt commit must be reported correctly, and none may be
// retried.
func TestSoakSessions(t *testing.T) {
	needs.Declare(t, needs.Long)
	n := soakSessions(t, harness.Image())
	if n["committed"] == 0 || n["not committed"] == 0 || n["unknown"]*100 >= n["committed"]+n["not committed"]+n["unknown"] {
		t.Errorf("interrupted commits: %v, want both outcomes, and under 1 %% unknown", n)
	}
}

// TestSoakOldGateway is TestSoakSessions with the last release's gateway, as in the middle of an update.
func TestSoakOldGateway(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	all := release.All()
	soakSessions(t, harness.ReleasedImage(t, all[len(all)-1]))
}

// TestAnswersAfterRestore interrupts commits in a cluster with a witness, whose gateway has seen it go back in time.
func TestAnswersAfterRestore(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{
		Env: harness.StartS3(t, "").Env(), NodeEnv: map[string]map[string]string{"pg3": {"PGQUORUM_ROLE": "witness"}},
	})
	tc.RestartGatewayOn(harness.Image())
	address, err := tc.Address()
	tc.Must(err)
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "restorable to any time") })
	tc.MustSQL(tc.PrimaryNode(), "select pg_create_restore_point('empty')")
	tc.SwitchOverTo("pg2")
	tc.Confirm("pg2", "pgquorum restore --at point:empty")
	tc.MustSQL(tc.AwaitRedundancy().Primary, harness.BelieversTable)
	believers := harness.StartBelievers(tc.Ctx, address, time.Millisecond)
	tc.Eventually("commits with both outcomes", func(ctx context.Context) error {
		st := tc.AwaitRedundancy()
		tc.Must(tc.KillPostmaster(ctx, st.Primary))
		_, err := tc.WaitEpoch(ctx, st.Epoch)
		tc.Must(err)
		tc.AwaitRedundancy()
		n := tc.InterruptedCommits()
		return harness.ErrorIf(n["committed"] == 0 || n["not committed"] == 0, fmt.Sprint(n))
	})
	answers, n := believers.StopAndVerify(tc), tc.InterruptedCommits()
	if t.Logf("answers: %v; interrupted commits: %v", answers, n); n["unknown"] > 0 {
		t.Error("some outcomes are unknown")
	}
}

// soakSessions returns how the gateway has answered interrupted commits.
func soakSessions(t *testing.T, gatewayImage string) map[string]int {
	rounds := harness.Rounds(t, 20)
	tc := harness.StartIdleCluster(t, harness.Options{Minutes: 10 + rounds})
	tc.RestartGatewayOn(gatewayImage)
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address, Writers: 4})
	tc.Must(err)
	for done := 0; done < rounds; done += 20 { // a run that is cut off has shown something too
		tc.MustSQL(tc.PrimaryNode(), harness.BelieversTable)
		believers := harness.StartBelievers(tc.Ctx, address, 5*time.Millisecond)
		tc.CommitThroughFaults(address, min(20, rounds-done), harness.KillInit, harness.PausePrimary, twoFailovers, loseAnswers, isolatePrimary,
			harness.KillPostmaster, harness.SwitchOver, harness.StopPrimary)
		t.Logf("answers: %v; interrupted commits so far: %v", believers.StopAndVerify(tc), tc.InterruptedCommits())
	}
	tc.StopAndVerify()
	return tc.InterruptedCommits()
}

// isolatePrimary cuts the primary off from the other nodes, so that its last commits reach no standby.
var isolatePrimary = harness.Fault{Name: "partition", Expect: harness.NewPrimary, Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
	p := tc.PrimaryNode()
	replication, err := tc.Partition(ctx, p, harness.PostgresPort, harness.APIPort, tc.Standbys(p)...)
	if err != nil {
		return nil, err
	}
	raft, err := tc.Partition(ctx, p, harness.RaftPort, harness.APIPort, tc.Standbys(p)...)
	return func(ctx context.Context) error { return errors.Join(raft(ctx), replication(ctx)) }, err
}}

// loseAnswers kills the primary after its answers have stopped reaching the gateway.
var loseAnswers = harness.Fault{Name: "cut off from the gateway, then killed", Expect: harness.NewPrimary,
	Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
		p := tc.PrimaryNode()
		heal, err := tc.Partition(ctx, stack.Gateway, harness.PostgresPort, harness.APIPort, p)
		if err != nil {
			return nil, err
		}
		c := tc.ContainerOf(p)
		return func(ctx context.Context) error { return errors.Join(heal(ctx), c.Restart(ctx)) }, c.Kill(ctx)
	}}

// twoFailovers kills the next primary's Postgres as soon as the status shows it.
var twoFailovers = harness.Fault{Name: "two failovers", Expect: harness.KillPostmaster.Expect,
	Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
		st := tc.AwaitRedundancy()
		for range 2 {
			err := tc.KillPostmaster(ctx, st.Primary)
			if err == nil {
				st, err = tc.WaitEpoch(ctx, st.Epoch)
			}
			if err != nil {
				return nil, err
			}
		}
		return nil, nil
	}}
