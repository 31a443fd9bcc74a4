// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSoakSessions changes the primary PGQ_ROUNDS times under a gateway's clients, rotating through the faults.
// No acknowledged row may be lost or duplicated, each in-doubt commit must be reported correctly, and none may be
// retried. The sessions have standing spares, and are enough for PROTOCOL 10.1.i.
func TestSoakSessions(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, soakOptions(t))
	n := soakSessions(tc, harness.Image(), tc.Nodes()...)
	if n["committed"] == 0 || n["not committed"] == 0 || n["unknown"]*100 >= n["committed"]+n["not committed"]+n["unknown"] {
		t.Errorf("interrupted commits: %v, want both outcomes, and under 1 %% unknown", n)
	}
	tc.CheckNoGoroutineLeaks()
}

// TestSoakOldGateway is TestSoakSessions with the gateway of 0.4.0, as in the middle of an update.
func TestSoakOldGateway(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	opt := soakOptions(t)
	opt.GatewayEnv = nil // it has no standing spares
	soakSessions(harness.StartIdleCluster(t, opt), harness.ReleasedImage(t, release.V040))
}

// TestSoakOldNode is TestSoakSessions with one node of 0.4.0.
func TestSoakOldNode(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	opt := soakOptions(t)
	opt.Image = harness.ReleasedImage(t, release.V040)
	tc := harness.StartReleasedCluster(t, release.V040, opt, filepath.Join(t.TempDir(), "secrets"))
	updated := tc.Standbys(tc.PrimaryNode())
	for _, node := range updated {
		tc.Must(tc.WithImage(harness.Image()).Up(tc.Ctx, node))
		tc.AwaitRedundancy()
	}
	soakSessions(tc, harness.Image(), updated...)
}

// TestAnswersAfterRestore interrupts commits in a cluster with a witness, whose gateway has seen it go back in time.
func TestAnswersAfterRestore(t *testing.T) {
	needs.Declare(t, needs.Long)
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
	tc.MustSQL(tc.AwaitRedundancy().Primary, "create extension pg_walinspect; "+harness.BelieversTable)
	believers := harness.StartBelievers(tc.Ctx, address, time.Millisecond)
	tc.Eventually("commits with both outcomes", func(ctx context.Context) error {
		st := tc.AwaitRedundancy()
		awaitMarkers(tc, st.Primary)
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

// awaitMarkers waits until the gateway marks commits. Before it has read a server's catalog, they stay in doubt (PROTOCOL 17.7).
func awaitMarkers(tc *harness.Cluster, primary string) {
	from := tc.MustSQL(primary, "select pg_current_wal_flush_lsn()")
	tc.Eventually("markers in the WAL of "+primary, func(ctx context.Context) error {
		found, err := tc.SQL(ctx, primary, "select count(*) > 20 from pg_get_wal_records_info('"+from+"', pg_current_wal_flush_lsn()) where resource_manager = 'LogicalMessage'")
		return errors.Join(err, harness.ErrorIf(found != "t", "there are too few"))
	})
}

const (
	soakRounds = 20
	soakPool   = 60 // sessions, beside the busy ones
)

func soakOptions(t *testing.T) harness.Options {
	return harness.Options{
		Minutes: 10 + harness.Rounds(t, soakRounds), Args: []string{"-c", "max_connections=200"},
		GatewayEnv: map[string]string{"PGQUORUM_GATEWAY_SPARES": "on"},
	}
}

// soakFaults wait for the pool's spares on these nodes.
func soakFaults(spareNodes []string) []harness.Fault {
	faults := []harness.Fault{
		harness.KillInit, harness.SwitchOver, harness.PausePrimary, twoFailovers, loseAnswers, isolatePrimary, harness.KillPostmaster, harness.StopPrimary,
	}
	for i, f := range faults {
		faults[i].Prepare = func(ctx context.Context, tc *harness.Cluster) error {
			for _, node := range tc.Standbys(tc.PrimaryNode()) {
				if slices.Contains(spareNodes, node) {
					awaitSpares(tc, node)
				}
			}
			if f.Prepare == nil {
				return nil
			}
			return f.Prepare(ctx, tc)
		}
	}
	return faults
}

func awaitSpares(tc *harness.Cluster, node string) {
	tc.Eventually("spares on "+node, func(ctx context.Context) error {
		missing, err := tc.SQL(ctx, node, fmt.Sprint("select greatest(0, ", soakPool, " - count(*))", harness.FromSpares))
		return errors.Join(err, harness.ErrorIf(missing != "0", missing+" are missing"))
	})
}

// countLogged counts a text in the logs of services.
func countLogged(tc *harness.Cluster, text string, services ...string) (n int) {
	for _, s := range services {
		n += strings.Count(harness.Logs(tc.T, tc.ContainerOf(s)), text)
	}
	return n
}

// reachIdleStop switches over until PROTOCOL 10.1.i has applied. Any WAL of the background writer rightly prevents that.
func reachIdleStop(tc *harness.Cluster) {
	for range 5 {
		if n := countLogged(tc, "postgres is ended without a shutdown", tc.Nodes()...); n > 0 {
			tc.T.Logf("%d primaries have ended without a shutdown", n)
			return
		}
		tc.RunFault(harness.SwitchOver)
	}
	tc.T.Error("no primary has ended without a shutdown")
}

// soakSessions returns how the gateway has answered interrupted commits. It expects standing spares on spareNodes.
func soakSessions(tc *harness.Cluster, gatewayImage string, spareNodes ...string) map[string]int {
	t, rounds := tc.T, harness.Rounds(tc.T, soakRounds)
	tc.RestartGatewayOn(gatewayImage)
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address, Writers: 4})
	tc.Must(err)
	for done := 0; done < rounds; done += 20 { // a run that is cut off has shown something too
		tc.MustSQL(tc.PrimaryNode(), harness.BelieversTable)
		believers := harness.StartBelievers(tc.Ctx, address, 5*time.Millisecond)
		believers.Add(tc.Ctx, address, soakPool, time.Second)
		tc.CommitThroughFaults(address, min(20, rounds-done), soakFaults(spareNodes)...)
		reachIdleStop(tc)
		answers := believers.StopAndVerify(tc)
		t.Logf("answers: %v; interrupted commits so far: %v", answers, tc.InterruptedCommits())
		if gatewayImage == harness.Image() && answers["25P02"] > 0 {
			t.Error("a session was left in a failed transaction, which its driver had no reason to end")
		}
	}
	resumed := countLogged(tc, "sessions resume on their spare logins", stack.Gateway)
	if t.Logf("%d new primaries had spares", resumed); len(spareNodes) > 0 && resumed < rounds/2 {
		t.Error("too few spares were used to show anything")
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
