// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// Partial partitions: either raft or replication is blocked between a node and all others.
var (
	cutRaftOfPrimary = fault{"raft of the primary cut, replication alive", newPrimary, 0, nil, partitionFault(thePrimary, raftPort, postgresPort, nil)}
	cutRaftOfStandby = fault{"raft of a standby cut, replication alive", samePrimary, 0, nil, partitionFault(aStandby, raftPort, postgresPort,
		func(m stack.Member) error { return errorIf(m.Linked, m.Name+" is linked") })}
	cutWALOfPrimary = fault{"replication of the primary cut, raft alive", newPrimary, 0, nil, partitionFault(thePrimary, postgresPort, raftPort, nil)}
	cutWALOfStandby = fault{"replication of a standby cut, raft alive", samePrimary, 0, nil, partitionFault(aStandby, postgresPort, raftPort,
		func(m stack.Member) error { return errorIf(m.Streaming, m.Name+" streams") })}
)

// partitionFault partitions a node from all others on one port. The fault counts once seen accepts the primary's view
// of that node.
func partitionFault(victim func(context.Context, *testCluster) (string, error), port, alive int, seen func(stack.Member) error) func(context.Context, *testCluster) (healFunc, error) {
	return func(ctx context.Context, tc *testCluster) (healFunc, error) {
		node, err := victim(ctx, tc)
		if err != nil {
			return nil, err
		}
		heal, err := tc.partition(ctx, node, port, alive, tc.standbys(node)...)
		if err != nil || seen == nil {
			return heal, err
		}
		return heal, docker.Wait(ctx, "the primary to notice", func(ctx context.Context) error {
			st, err := tc.Status(ctx, tc.primary())
			if err != nil {
				return err
			}
			return seen(st.Member(node))
		})
	}
}

// lagStandbyAndKillPrimary blocks one standby's replication, waits until it is behind the other, and kills the primary.
func (tc *testCluster) lagStandbyAndKillPrimary(ctx context.Context, late string) (healFunc, error) {
	p := tc.primary()
	heal, err := tc.partition(ctx, late, postgresPort, raftPort, p)
	if err != nil {
		return nil, err
	}
	var other string
	for _, n := range tc.standbys(p) {
		if n != late {
			other = n
		}
	}
	if err := tc.ledger.WaitAck(ctx); err != nil { // by the other one alone
		return nil, err
	}
	if behind, err := tc.isBehind(ctx, late, other); err != nil || !behind {
		return nil, errors.Join(err, fmt.Errorf("%s is not behind %s", late, other))
	}
	c := tc.container(p)
	return func(ctx context.Context) error {
		return errors.Join(c.Restart(ctx), heal(ctx))
	}, c.Kill(ctx)
}

// laggingStandbyLoses: the lagging standby lacks acknowledged commits, so it must not win.
func laggingStandbyLoses(tc *testCluster) {
	late := tc.otherNode(tc.primary())
	_, after := tc.runFault(fault{"late standby", newPrimary, 0, nil, func(ctx context.Context, tc *testCluster) (healFunc, error) {
		return tc.lagStandbyAndKillPrimary(ctx, late)
	}})
	if after.Primary == late {
		tc.t.Fatalf("%s won, which was behind", late)
	}
}

// catchUp: the standby that is ahead has priority 0, so the lagging one fetches the missing WAL from it, and wins
// (PROTOCOL 5.4.c).
func catchUp(tc *testCluster) {
	p := tc.primary()
	if p == neverPrimary {
		tc.t.Fatalf("%s is primary, with priority 0", neverPrimary)
	}
	var late string
	for _, n := range tc.standbys(p) {
		if n != neverPrimary {
			late = n
		}
	}
	const took = "rule=R220"
	count := func() int {
		text, err := tc.container(late).Logs(tc.ctx)
		tc.must(err)
		return strings.Count(text, took)
	}
	before := count()
	_, after := tc.runFault(fault{"catch-up", newPrimary, 0, nil, func(ctx context.Context, tc *testCluster) (healFunc, error) {
		return tc.lagStandbyAndKillPrimary(ctx, late)
	}})
	if after.Primary != late {
		tc.t.Fatalf("%s is primary, not %s", after.Primary, late)
	}
	if count() == before {
		tc.t.Fatalf("%s won without a catch-up: its log does not say %s", late, took)
	}
}
