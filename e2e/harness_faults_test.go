// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// reaction is how the cluster must react to a fault.
type reaction uint8

const (
	samePrimary reaction = iota // the same primary in the same epoch goes on
	newPrimary                  // another node becomes primary
	newEpoch                    // a later epoch, of whichever node: the best position wins
	noReaction                  // no node is left to react until the fault is healed
)

// healFunc undoes a fault. It is nil if the cluster or Docker recovers unaided.
type healFunc = func(context.Context) error

// fault is one kind of failure. inject returns once its effect is verified.
type fault struct {
	name    string
	expect  reaction
	goal    time.Duration                             // of the median outage in the bench; 0: no write may fail
	prepare func(context.Context, *testCluster) error // optional; runs before anything is measured
	inject  func(context.Context, *testCluster) (healFunc, error)
}

func faultStep(f fault) step { return step{f.name, func(tc *testCluster) { tc.runFault(f) }} }

// runFault injects a fault, waits for the expected reaction and for writes, heals, and waits for redundancy. It returns
// the status before and after the fault.
func (tc *testCluster) runFault(f fault) (before, after stack.Status) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(3 * time.Minute)
	defer cancel()
	if f.prepare != nil {
		tc.must(f.prepare(ctx, tc))
	}
	before = tc.waitRedundant(time.Minute)
	at := time.Now()
	undo, err := f.inject(ctx, tc)
	tc.must(err)
	after, err = tc.waitReaction(ctx, f.expect, before)
	tc.must(err)
	if f.expect != noReaction {
		d, _ := tc.ledger.Snapshot().Since(at.Add(-time.Second)).Outage()
		tc.t.Logf("%s: write outage %s", f.name, d.Round(time.Millisecond))
		tc.checkOnePrimary(ctx, after.Primary)
	}
	if undo != nil {
		tc.must(undo(ctx))
	}
	tc.waitSettled(f.name+", healed", 2*time.Minute)
	if now := tc.primary(); f.expect == samePrimary && now != before.Primary {
		tc.t.Fatalf("%s moved the primary from %s to %s", f.name, before.Primary, now)
	}
	return before, after
}

// waitReaction waits until the expected primary acknowledges writes. It waits for a write first, because polling the
// status takes CPU from the failover.
func (tc *testCluster) waitReaction(ctx context.Context, then reaction, before stack.Status) (stack.Status, error) {
	if then == noReaction {
		return before, nil
	}
	if err := tc.ledger.WaitAck(ctx); err != nil || then == samePrimary {
		return before, err
	}
	st, err := tc.waitEpoch(ctx, before.Epoch)
	if err != nil {
		return st, err
	}
	if then == newPrimary && st.Primary == before.Primary {
		return st, fmt.Errorf("%s is primary again, in epoch %d after %d", st.Primary, st.Epoch, before.Epoch)
	}
	return st, tc.ledger.WaitAck(ctx)
}

// checkOnePrimary checks that exactly one node accepts writes.
func (tc *testCluster) checkOnePrimary(ctx context.Context, primary string) {
	tc.t.Helper()
	tc.must(tc.onlyPrimaryWrites(ctx, primary))
}

var errNoWrites = errors.New("the primary admits no writes")

func (tc *testCluster) onlyPrimaryWrites(ctx context.Context, primary string) (failed error) {
	for _, n := range tc.Nodes() {
		dsn, err := tc.NodeDSN(n)
		if err != nil {
			return err
		}
		c, err := tc.connect(ctx, dsn)
		writes := false
		if err == nil {
			err = c.QueryRow(ctx, "select not pg_is_in_recovery()").Scan(&writes)
			c.Close(ctx)
		}
		switch {
		case writes && n != primary:
			return fmt.Errorf("%s admits writes, but %s is primary", n, primary)
		case !writes && n == primary:
			failed = errors.Join(fmt.Errorf("%w: %s", errNoWrites, n), err)
		}
	}
	return failed
}

func injectKill(victim func(context.Context, *testCluster) (string, error)) func(context.Context, *testCluster) (healFunc, error) {
	return func(ctx context.Context, tc *testCluster) (healFunc, error) {
		node, err := victim(ctx, tc)
		if err != nil {
			return nil, err
		}
		c := tc.container(node)
		return c.Restart, c.Kill(ctx)
	}
}

func thePrimary(ctx context.Context, tc *testCluster) (string, error) { return tc.Primary(ctx) }

func aStandby(ctx context.Context, tc *testCluster) (string, error) {
	p, err := tc.Primary(ctx)
	return tc.otherNode(p), err
}

var errSameNode = errors.New("the raft leader is on the primary")

// theRaftLeader is the raft leader, which must not be on the primary's node.
func theRaftLeader(ctx context.Context, tc *testCluster) (string, error) {
	st, err := tc.AnyStatus(ctx)
	if err == nil && (st.Leader == "" || st.Leader == st.Primary) {
		err = errSameNode
	}
	return st.Leader, err
}

var (
	killPrimary    = fault{"killed, stays down", newPrimary, 300 * time.Millisecond, nil, injectKill(thePrimary)}
	killPostmaster = fault{"postmaster SIGKILL", newEpoch, 300 * time.Millisecond, nil, injectPostmasterKill}
	pausePrimary   = fault{"docker pause", newPrimary, 2500 * time.Millisecond, nil, injectPause}
	stopPrimary    = fault{"docker stop", newPrimary, 300 * time.Millisecond, nil, injectStop}
	switchOver     = fault{"switchover", newPrimary, 300 * time.Millisecond, nil, injectSwitchover}
	killStandby    = fault{"standby SIGKILL", samePrimary, 0, nil, injectKill(aStandby)}
	killLeader     = fault{"raft leader SIGKILL", samePrimary, 0, waitLeaderOffPrimary, injectKill(theRaftLeader)}

	killInit    = fault{"killed, restarts at once", newEpoch, 300 * time.Millisecond, nil, injectPID1Kill}
	wipeStandby = fault{"wiped standby", samePrimary, 0, nil, injectWipe(aStandby)}
	wipePrimary = fault{"wiped ex-primary", newPrimary, 0, nil, injectWipe(thePrimary)}
	stopAll     = fault{"whole stack stopped", noReaction, 0, nil, injectOnAllNodes(func(ctx context.Context, c docker.Container) error {
		_, err := c.Stop(ctx, 20*time.Second)
		return err
	})}
	killAll = fault{"whole stack SIGKILLed", noReaction, 0, nil, injectOnAllNodes(func(ctx context.Context, c docker.Container) error { return c.Kill(ctx) })}
)

func injectPostmasterKill(ctx context.Context, tc *testCluster) (healFunc, error) {
	return nil, tc.killPostmaster(ctx, tc.primary())
}

func (tc *testCluster) killPostmaster(ctx context.Context, node string) error {
	c, err := tc.Container(ctx, node)
	if err != nil {
		return err
	}
	return killPostmasterOf(ctx, c)
}

func killPostmasterOf(ctx context.Context, c docker.Container) error {
	pids, err := postgresPIDs(c)
	if err != nil {
		return err
	}
	if err := syscall.Kill(pids[0], syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill the postmaster, process %d: %w", pids[0], err)
	}
	return docker.Wait(ctx, "the postmaster to be dead", func(context.Context) error {
		return errorIf(!slices.Contains([]string{"", "Z", "X"}, processState(pids[0])), "it is not")
	})
}

func injectPause(ctx context.Context, tc *testCluster) (healFunc, error) {
	c := tc.container(tc.primary())
	return c.Unpause, c.Pause(ctx)
}

func injectStop(ctx context.Context, tc *testCluster) (healFunc, error) {
	c := tc.container(tc.primary())
	code, err := c.Stop(ctx, 20*time.Second)
	if err == nil && code != 0 {
		err = fmt.Errorf("docker stop: exit code %d", code)
	}
	return c.Restart, err
}

func injectSwitchover(ctx context.Context, tc *testCluster) (healFunc, error) {
	_, err := tc.exec(ctx, tc.primary(), "pgquorum switchover")
	return nil, err
}

// injectPID1Kill leaves the restart to Docker's restart policy.
func injectPID1Kill(ctx context.Context, tc *testCluster) (healFunc, error) {
	return nil, tc.container(tc.primary()).KillInit(ctx)
}

// waitLeaderOffPrimary waits until the raft leader has left the primary's node (PROTOCOL 7.1).
func waitLeaderOffPrimary(ctx context.Context, tc *testCluster) error {
	return docker.Wait(ctx, "the raft leader to leave the primary's node", func(ctx context.Context) error {
		_, err := theRaftLeader(ctx, tc)
		return err
	})
}

// injectWipe kills a node; healing gives it an empty volume: the same name, a new incarnation.
func injectWipe(victim func(context.Context, *testCluster) (string, error)) func(context.Context, *testCluster) (healFunc, error) {
	return func(ctx context.Context, tc *testCluster) (healFunc, error) {
		node, err := victim(ctx, tc)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) error {
			if err := tc.Wipe(ctx, node); err != nil {
				return err
			}
			return tc.Up(ctx, node)
		}, tc.container(node).Kill(ctx)
	}
}

// injectOnAllNodes ends all nodes at once.
func injectOnAllNodes(end func(context.Context, docker.Container) error) func(context.Context, *testCluster) (healFunc, error) {
	return func(ctx context.Context, tc *testCluster) (healFunc, error) {
		nodes := tc.Nodes()
		done := make(chan error, len(nodes))
		for _, n := range nodes {
			c := tc.container(n)
			go func() { done <- end(ctx, c) }()
		}
		var errs []error
		for range nodes {
			errs = append(errs, <-done)
		}
		return func(ctx context.Context) error {
			for _, n := range nodes {
				if err := tc.container(n).Restart(ctx); err != nil {
					return err
				}
			}
			return nil
		}, errors.Join(errs...)
	}
}

// Ports between the nodes.
const (
	raftPort     = 7432
	postgresPort = 5432
)

// apiPort is the HTTP API's port, which no partition blocks.
const apiPort = 8008

func (tc *testCluster) partition(ctx context.Context, node string, port, alive int, peers ...string) (healFunc, error) {
	var cs []docker.Container
	for _, n := range peers {
		cs = append(cs, tc.container(n))
	}
	return tc.container(node).Cut(ctx, port, alive, cs...)
}
