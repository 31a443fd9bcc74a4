// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPartitions cuts raft or replication between the nodes.
func TestPartitions(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := shareWithTablespace(t)
	shared.Run("late standby does not win", laggingStandbyLoses)
	shared.RunFaults(cutRaftOfStandby, cutWALOfStandby, cutRaftOfPrimary, cutWALOfPrimary)
	shared.Finish(harness.CompareDumps)
}

// Partial partitions: either raft or replication is blocked between a node and all others.
var (
	cutRaftOfPrimary = harness.Fault{Name: "raft of the primary cut, replication alive", Expect: harness.NewPrimary, Goal: 0, Prepare: nil, Inject: partitionFault(harness.ThePrimary, harness.RaftPort, harness.PostgresPort, nil)}
	cutRaftOfStandby = harness.Fault{Name: "raft of a standby cut, replication alive", Expect: harness.SamePrimary, Goal: 0, Prepare: nil, Inject: partitionFault(harness.AStandby, harness.RaftPort, harness.PostgresPort,
		func(m stack.Member) error { return harness.ErrorIf(m.Linked, m.Name+" is linked") })}
	cutWALOfPrimary = harness.Fault{Name: "replication of the primary cut, raft alive", Expect: harness.NewPrimary, Goal: 0, Prepare: nil, Inject: partitionFault(harness.ThePrimary, harness.PostgresPort, harness.RaftPort, nil)}
	cutWALOfStandby = harness.Fault{Name: "replication of a standby cut, raft alive", Expect: harness.SamePrimary, Goal: 0, Prepare: nil, Inject: partitionFault(harness.AStandby, harness.PostgresPort, harness.RaftPort,
		func(m stack.Member) error { return harness.ErrorIf(m.Streaming, m.Name+" streams") })}
)

// partitionFault partitions a node from all others on one port. The fault counts once seen accepts the primary's view
// of that node.
func partitionFault(victim func(context.Context, *harness.Cluster) (string, error), port, alive int, seen func(stack.Member) error) func(context.Context, *harness.Cluster) (harness.HealFunc, error) {
	return func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
		node, err := victim(ctx, tc)
		if err != nil {
			return nil, err
		}
		heal, err := tc.Partition(ctx, node, port, alive, tc.Standbys(node)...)
		if err != nil || seen == nil {
			return heal, err
		}
		return heal, docker.Wait(ctx, "the primary to notice", func(ctx context.Context) error {
			st, err := tc.Status(ctx, tc.PrimaryNode())
			if err != nil {
				return err
			}
			return seen(st.Member(node))
		})
	}
}

// lagStandbyAndKillPrimary blocks one standby's replication, waits until it is behind the other, and kills the primary.
func lagStandbyAndKillPrimary(ctx context.Context, tc *harness.Cluster, late string) (harness.HealFunc, error) {
	p := tc.PrimaryNode()
	heal, err := tc.Partition(ctx, late, harness.PostgresPort, harness.RaftPort, p)
	if err != nil {
		return nil, err
	}
	var other string
	for _, n := range tc.Standbys(p) {
		if n != late {
			other = n
		}
	}
	if err := tc.Ledger.WaitAck(ctx); err != nil { // by the other one alone
		return nil, err
	}
	if behind, err := tc.IsBehind(ctx, late, other); err != nil || !behind {
		return nil, errors.Join(err, fmt.Errorf("%s is not behind %s", late, other))
	}
	c := tc.ContainerOf(p)
	return func(ctx context.Context) error {
		return errors.Join(c.Restart(ctx), heal(ctx))
	}, c.Kill(ctx)
}

// laggingStandbyLoses: the lagging standby lacks acknowledged commits, so it must not win.
func laggingStandbyLoses(tc *harness.Cluster) {
	late := tc.OtherNode(tc.PrimaryNode())
	_, after := tc.RunFault(harness.Fault{Name: "late standby", Expect: harness.NewPrimary, Goal: 0, Prepare: nil, Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
		return lagStandbyAndKillPrimary(ctx, tc, late)
	}})
	if after.Primary == late {
		tc.T.Fatalf("%s won, which was behind", late)
	}
}

// catchUp: the standby that is ahead has priority 0, so the lagging one fetches the missing WAL from it, and wins
// (PROTOCOL 5.4.c).
func catchUp(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	if p == neverPrimary {
		tc.T.Fatalf("%s is primary, with priority 0", neverPrimary)
	}
	var late string
	for _, n := range tc.Standbys(p) {
		if n != neverPrimary {
			late = n
		}
	}
	const took = "rule=R220"
	count := func() int {
		text, err := tc.ContainerOf(late).Logs(tc.Ctx)
		tc.Must(err)
		return strings.Count(text, took)
	}
	before := count()
	_, after := tc.RunFault(harness.Fault{Name: "catch-up", Expect: harness.NewPrimary, Goal: 0, Prepare: nil, Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
		return lagStandbyAndKillPrimary(ctx, tc, late)
	}})
	if after.Primary != late {
		tc.T.Fatalf("%s is primary, not %s", after.Primary, late)
	}
	if count() == before {
		tc.T.Fatalf("%s won without a catch-up: its log does not say %s", late, took)
	}
}
