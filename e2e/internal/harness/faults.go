// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// Reaction is how the cluster must react to a fault.
type Reaction uint8

const (
	SamePrimary Reaction = iota // the same primary in the same epoch goes on
	NewPrimary                  // another node becomes primary
	newEpoch                    // a later epoch, of whichever node: the best position wins
	noReaction                  // no node is left to react until the fault is healed
)

// HealFunc undoes a fault. It is nil if the cluster or Docker recovers unaided.
type HealFunc = func(context.Context) error

// Fault is one kind of failure. inject returns once its effect is verified.
type Fault struct {
	Name    string
	Expect  Reaction
	Goal    time.Duration                         // of the median outage in the bench; 0: no write may fail
	Prepare func(context.Context, *Cluster) error // optional; runs before anything is measured
	Inject  func(context.Context, *Cluster) (HealFunc, error)
}

// RunFault injects a fault, waits for the expected reaction and for writes, heals, and waits for redundancy. It returns
// the status before and after the fault.
func (tc *Cluster) RunFault(f Fault) (before, after stack.Status) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	if f.Prepare != nil {
		tc.Must(f.Prepare(ctx, tc))
	}
	before = tc.AwaitRedundancy()
	at := time.Now()
	undo, err := f.Inject(ctx, tc)
	tc.Must(err)
	after, err = tc.waitReaction(ctx, f.Expect, before)
	tc.Must(err)
	if f.Expect != noReaction {
		d, _ := tc.Ledger.Snapshot().Since(at.Add(-time.Second)).Outage()
		tc.T.Logf("%s: write outage %s", f.Name, d.Round(time.Millisecond))
		tc.CheckOnePrimary(ctx, after.Primary)
	}
	if undo != nil {
		tc.Must(undo(ctx))
	}
	tc.WaitSettled(f.Name + ", healed")
	if now := tc.PrimaryNode(); f.Expect == SamePrimary && now != before.Primary {
		tc.T.Fatalf("%s moved the primary from %s to %s", f.Name, before.Primary, now)
	}
	return before, after
}

// waitReaction waits until the expected primary acknowledges writes. It waits for a write first, because polling the
// status takes CPU from the failover.
func (tc *Cluster) waitReaction(ctx context.Context, then Reaction, before stack.Status) (stack.Status, error) {
	if then == noReaction {
		return before, nil
	}
	if err := tc.Ledger.WaitAck(ctx); err != nil || then == SamePrimary {
		return before, err
	}
	st, err := tc.WaitEpoch(ctx, before.Epoch)
	if err != nil {
		return st, err
	}
	if then == NewPrimary && st.Primary == before.Primary {
		return st, fmt.Errorf("%s is primary again, in epoch %d after %d", st.Primary, st.Epoch, before.Epoch)
	}
	return st, tc.Ledger.WaitAck(ctx)
}

// CheckOnePrimary checks that exactly one node accepts writes.
func (tc *Cluster) CheckOnePrimary(ctx context.Context, primary string) {
	tc.T.Helper()
	tc.Must(tc.onlyPrimaryWrites(ctx, primary))
}

var errNoWrites = errors.New("the primary admits no writes")

func (tc *Cluster) onlyPrimaryWrites(ctx context.Context, primary string) (failed error) {
	for _, n := range tc.Nodes() {
		dsn, err := tc.NodeDSN(n)
		if err != nil {
			return err
		}
		if n == primary { // another node may be frozen, but this one may only be slow
			dsn = strings.Replace(dsn, "connect_timeout=2", "connect_timeout=30", 1)
		}
		c, err := tc.Connect(ctx, dsn)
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

func InjectKill(victim func(context.Context, *Cluster) (string, error)) func(context.Context, *Cluster) (HealFunc, error) {
	return func(ctx context.Context, tc *Cluster) (HealFunc, error) {
		node, err := victim(ctx, tc)
		if err != nil {
			return nil, err
		}
		c := tc.ContainerOf(node)
		return c.Restart, c.Kill(ctx)
	}
}

func ThePrimary(ctx context.Context, tc *Cluster) (string, error) { return tc.Primary(ctx) }

func AStandby(ctx context.Context, tc *Cluster) (string, error) {
	p, err := tc.Primary(ctx)
	return tc.OtherNode(p), err
}

var ErrSameNode = errors.New("the raft leader is on the primary")

// theRaftLeader is the raft leader, which must not be on the primary's node.
func theRaftLeader(ctx context.Context, tc *Cluster) (string, error) {
	st, err := tc.AnyStatus(ctx)
	if err == nil && (st.Leader == "" || st.Leader == st.Primary) {
		err = ErrSameNode
	}
	return st.Leader, err
}

var (
	KillPrimary    = Fault{"killed, stays down", NewPrimary, 300 * time.Millisecond, nil, InjectKill(ThePrimary)}
	KillPostmaster = Fault{"postmaster SIGKILL", newEpoch, 300 * time.Millisecond, nil, injectPostmasterKill}
	PausePrimary   = Fault{"docker pause", NewPrimary, 2500 * time.Millisecond, nil, InjectPause}
	StopPrimary    = Fault{"docker stop", NewPrimary, 300 * time.Millisecond, nil, injectStop}
	SwitchOver     = Fault{"switchover", NewPrimary, 300 * time.Millisecond, nil, InjectSwitchover}
	KillStandby    = Fault{"standby SIGKILL", SamePrimary, 0, nil, InjectKill(AStandby)}
	KillLeader     = Fault{"raft leader SIGKILL", SamePrimary, 0, waitLeaderOffPrimary, InjectKill(theRaftLeader)}

	KillInit    = Fault{"killed, restarts at once", newEpoch, 300 * time.Millisecond, nil, injectPID1Kill}
	WipeStandby = Fault{"wiped standby", SamePrimary, 0, nil, injectWipe(AStandby)}
	WipePrimary = Fault{"wiped ex-primary", NewPrimary, 0, nil, injectWipe(ThePrimary)}
	StopAll     = Fault{"whole stack stopped", noReaction, 0, nil, injectOnAllNodes(func(ctx context.Context, c docker.Container) error {
		_, err := c.Stop(ctx, 20*time.Second)
		return err
	})}
	KillAll = Fault{"whole stack SIGKILLed", noReaction, 0, nil, injectOnAllNodes(func(ctx context.Context, c docker.Container) error { return c.Kill(ctx) })}
)

func injectPostmasterKill(ctx context.Context, tc *Cluster) (HealFunc, error) {
	return nil, tc.KillPostmaster(ctx, tc.PrimaryNode())
}

func (tc *Cluster) KillPostmaster(ctx context.Context, node string) error {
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
		return ErrorIf(!slices.Contains([]string{"", "Z", "X"}, processState(pids[0])), "it is not")
	})
}

func InjectPause(ctx context.Context, tc *Cluster) (HealFunc, error) {
	c := tc.ContainerOf(tc.PrimaryNode())
	return c.Unpause, c.Pause(ctx)
}

func injectStop(ctx context.Context, tc *Cluster) (HealFunc, error) {
	c := tc.ContainerOf(tc.PrimaryNode())
	code, err := c.Stop(ctx, 20*time.Second)
	if err == nil && code != 0 {
		err = fmt.Errorf("docker stop: exit code %d", code)
	}
	return c.Restart, err
}

func InjectSwitchover(ctx context.Context, tc *Cluster) (HealFunc, error) {
	_, err := tc.Exec(ctx, tc.PrimaryNode(), "pgquorum switchover")
	return nil, err
}

// injectPID1Kill leaves the restart to Docker's restart policy.
func injectPID1Kill(ctx context.Context, tc *Cluster) (HealFunc, error) {
	return nil, tc.ContainerOf(tc.PrimaryNode()).KillInit(ctx)
}

// waitLeaderOffPrimary waits until the raft leader has left the primary's node (PROTOCOL 7.1).
func waitLeaderOffPrimary(ctx context.Context, tc *Cluster) error {
	return docker.Wait(ctx, "the raft leader to leave the primary's node", func(ctx context.Context) error {
		_, err := theRaftLeader(ctx, tc)
		return err
	})
}

// injectWipe kills a node; healing gives it an empty volume: the same name, a new incarnation.
func injectWipe(victim func(context.Context, *Cluster) (string, error)) func(context.Context, *Cluster) (HealFunc, error) {
	return func(ctx context.Context, tc *Cluster) (HealFunc, error) {
		node, err := victim(ctx, tc)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) error {
			if err := tc.Wipe(ctx, node); err != nil {
				return err
			}
			return tc.Up(ctx, node)
		}, tc.ContainerOf(node).Kill(ctx)
	}
}

// injectOnAllNodes ends all nodes at once.
func injectOnAllNodes(end func(context.Context, docker.Container) error) func(context.Context, *Cluster) (HealFunc, error) {
	return func(ctx context.Context, tc *Cluster) (HealFunc, error) {
		nodes := tc.Nodes()
		done := make(chan error, len(nodes))
		for _, n := range nodes {
			c := tc.ContainerOf(n)
			go func() { done <- end(ctx, c) }()
		}
		var errs []error
		for range nodes {
			errs = append(errs, <-done)
		}
		return func(ctx context.Context) error {
			for _, n := range nodes {
				if err := tc.ContainerOf(n).Restart(ctx); err != nil {
					return err
				}
			}
			return nil
		}, errors.Join(errs...)
	}
}

// Ports between the nodes.
const (
	RaftPort     = 7432
	PostgresPort = 5432
)

// APIPort is the HTTP API's port, which no partition blocks.
const APIPort = 8008

func (tc *Cluster) Partition(ctx context.Context, node string, port, alive int, peers ...string) (HealFunc, error) {
	var cs []docker.Container
	for _, n := range peers {
		cs = append(cs, tc.ContainerOf(n))
	}
	return tc.ContainerOf(node).Cut(ctx, port, alive, cs...)
}

// KillAtOnce bypasses Docker, which would take CPU from the failover being measured.
func KillAtOnce(_ context.Context, _ docker.Container, s docker.State) error {
	return syscall.Kill(s.Pid, syscall.SIGKILL)
}
