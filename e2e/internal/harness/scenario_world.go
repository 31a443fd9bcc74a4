// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/shaper"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/machines"
	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/e2e/watch"
)

// ScenarioCluster implements scenario.World on real containers. Its writer is the ledger.
type ScenarioCluster struct {
	*Cluster
	mark        time.Time
	Lab         *machines.Lab // nil: all nodes are on this machine
	Watch       *watch.Watch  // nil: the ledger is the only checker
	triggers    []*trigger
	saved       []string      // nodes whose volume was copied
	wiped       []string      // nodes without container and volume
	StepTimeout time.Duration // that a step may take

	Mu     sync.Mutex // guards the fields below: a triggered step runs concurrently with another
	heals  []HealFunc
	wires  map[wireKey]*shaper.Wire // each has an entry in heals
	frozen map[string][]int         // the stopped processes of a node, by the host's pids; none: the whole container
}

// A step fails after StepLimit. Scenarios of known defects get the shorter OpenLimit.
const (
	StepLimit = 3 * time.Minute
	OpenLimit = 40 * time.Second
)

// Poll waits until missing returns nil.
func (c *ScenarioCluster) Poll(ctx context.Context, what string, missing func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.StepTimeout)
	defer cancel()
	return docker.Wait(ctx, what, missing)
}

// Mark implements scenario.World.
func (c *ScenarioCluster) Mark(context.Context) error {
	c.mark = time.Now()
	return nil
}

// Data implements scenario.Asks.
func (c *ScenarioCluster) Data() []string { return c.Nodes() }

// Primary implements scenario.Asks.
func (c *ScenarioCluster) Primary(ctx context.Context) (string, error) {
	st, err := c.AnyStatus(ctx)
	if err == nil && st.Primary == "" {
		err = errors.New("there is no primary")
	}
	return st.Primary, err
}

// Elected implements scenario.Asks.
func (c *ScenarioCluster) Elected(ctx context.Context) (string, error) {
	st, err := c.newestStatus(ctx)
	for _, m := range st.Members {
		if m.Role == "primary" {
			return m.Name, err
		}
	}
	return "", errors.Join(err, errors.New("no node has been elected"))
}

// newestStatus returns the status with the latest epoch, whether or not that has a primary.
func (c *ScenarioCluster) newestStatus(ctx context.Context) (best stack.Status, err error) {
	var mu sync.Mutex
	var errs []error
	_ = InParallel(c.Nodes(), func(n string) error {
		st, err := c.Status(ctx, n)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			errs = append(errs, err)
		} else if st.Epoch > best.Epoch {
			best = st
		}
		return nil
	})
	if best.Epoch == 0 {
		return best, errors.Join(append(errs, errors.New("no node knows an epoch"))...)
	}
	return best, nil
}

// Leader implements scenario.Asks.
func (c *ScenarioCluster) Leader(ctx context.Context) (string, error) {
	st, err := c.AnyStatus(ctx)
	if err == nil && st.Leader == "" {
		err = errors.New("there is no raft leader")
	}
	return st.Leader, err
}

// Epoch implements scenario.Asks.
func (c *ScenarioCluster) Epoch(ctx context.Context) (uint64, error) {
	st, err := c.newestStatus(ctx)
	return st.Epoch, err
}

// Outage implements scenario.Asks.
func (c *ScenarioCluster) Outage(context.Context) (time.Duration, bool, error) {
	d, _ := c.Ledger.Snapshot().Since(c.mark.Add(-time.Second)).Outage()
	return d, false, nil
}

// Redundant implements scenario.Waits. All nodes must agree: a single one may not have noticed the last fault yet.
func (c *ScenarioCluster) Redundant(ctx context.Context) error {
	return c.Poll(ctx, "all nodes to replicate", func(ctx context.Context) error {
		return InParallel(c.Nodes(), func(n string) error {
			st, err := c.Status(ctx, n)
			if err == nil {
				err = st.CheckRedundant(len(c.Nodes()))
			}
			return err
		})
	})
}

// Serves implements scenario.Waits. It waits for a write first, because polling the status takes CPU from the failover.
func (c *ScenarioCluster) Serves(ctx context.Context, suits func(string) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.StepTimeout)
	defer cancel()
	if err := c.Ledger.WaitAck(ctx); err != nil {
		return err
	}
	err := docker.Wait(ctx, "a primary that suits", func(ctx context.Context) error {
		p, err := c.Primary(ctx)
		if err != nil {
			return err
		}
		return suits(p)
	})
	if err != nil {
		return err
	}
	return c.Ledger.WaitAck(ctx)
}

// Acked implements scenario.Waits.
func (c *ScenarioCluster) Acked(ctx context.Context, n int) error {
	since := time.Now()
	return c.Poll(ctx, "writes to be acknowledged", func(context.Context) error {
		got := 0
		for _, a := range c.Ledger.Snapshot() {
			if a.Outcome == ledger.Acknowledged && a.Start.After(since) {
				got++
			}
		}
		if got < n {
			return fmt.Errorf("%d are", got)
		}
		return nil
	})
}

// Ahead implements scenario.Waits.
func (c *ScenarioCluster) Ahead(ctx context.Context, node string, bytes uint64) error {
	const end = `select case when pg_is_in_recovery() then coalesce(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
		else pg_current_wal_flush_lsn() end`
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // a partitioned primary is replaced sooner, and then never gets ahead
	defer cancel()
	return c.Poll(ctx, node+" to be ahead", func(ctx context.Context) error {
		mine, err := c.SQL(ctx, node, end)
		if err != nil {
			return err
		}
		for _, o := range c.Standbys(node) {
			if !c.isRunning(ctx, o) {
				continue
			}
			more, err := c.SQL(ctx, o, fmt.Sprintf("select '%s'::pg_lsn - (%s) >= %d", mine, end, bytes))
			if err != nil {
				return err
			}
			if more != "t" {
				return fmt.Errorf("it ends at %s, and %s has that, but for less than %d bytes", mine, o, bytes)
			}
		}
		return nil
	})
}

// Followed implements scenario.Waits.
func (c *ScenarioCluster) Followed(ctx context.Context, rule, node string) error {
	return c.Poll(ctx, "rule "+rule, func(ctx context.Context) error {
		n, err := c.Rule(ctx, rule, node)
		if err == nil && n == 0 {
			err = errors.New("no log says so")
		}
		return err
	})
}

// Rule implements scenario.Checks: the logs name the rule of every decision.
func (c *ScenarioCluster) Rule(ctx context.Context, rule, node string) (int, error) {
	nodes := c.Nodes()
	if node != "" {
		nodes = []string{node}
	}
	count := 0
	for _, n := range nodes {
		box, err := c.Container(ctx, n)
		if err != nil {
			continue // its volume and container are gone
		}
		res, err := docker.Command(ctx, "logs", "--since", c.mark.Format(time.RFC3339Nano), box.ID)
		if err != nil {
			return 0, err
		}
		count += strings.Count(res.Stdout+res.Stderr, "rule="+rule)
	}
	return count, nil
}

// Refused implements scenario.Waits: another node says so.
func (c *ScenarioCluster) Refused(ctx context.Context, node string) error {
	return c.Poll(ctx, node+" to be refused", func(ctx context.Context) error {
		var errs []error
		for _, other := range c.Nodes() {
			if other == node {
				continue
			}
			st, err := c.Status(ctx, other)
			if err != nil {
				errs = append(errs, err)
				continue
			}
			m := st.Member(node)
			if why := m.WhyNot + m.Trouble; strings.Contains(why, "rolled back") || strings.Contains(why, "quarantined") {
				return nil
			}
			errs = append(errs, fmt.Errorf("%s says that its state is %q, %q", other, m.State, m.WhyNot+m.Trouble))
		}
		return errors.Join(errs...)
	})
}

// NoLoss implements scenario.Checks.
func (c *ScenarioCluster) NoLoss(ctx context.Context) error {
	h := c.Ledger.Snapshot()
	rep, err := c.Ledger.Verify(ctx, h)
	if err == nil {
		err = rep.Missing()
	}
	if err != nil {
		return err
	}
	if st, err := c.AnyStatus(ctx); err == nil && st.Redundant {
		c.CheckRowsOnAllNodes(h)
	}
	return nil
}

// OnePrimary implements scenario.Checks. The nodes are asked one after the other, so their answers count only if the same primary serves before
// and afterwards.
func (c *ScenarioCluster) OnePrimary(ctx context.Context) error {
	var verdict error
	err := c.Poll(ctx, "a primary that stays while all nodes are asked", func(ctx context.Context) error {
		before, err := c.AnyStatus(ctx)
		if err != nil || before.Primary == "" {
			return errors.Join(err, errors.New("there is no primary"))
		}
		verdict = c.onlyPrimaryWrites(ctx, before.Primary)
		after, err := c.AnyStatus(ctx)
		if err == nil && (after.Primary != before.Primary || after.Epoch != before.Epoch || errors.Is(verdict, errNoWrites)) {
			err = errors.Join(verdict, fmt.Errorf("%q serves in epoch %d now", after.Primary, after.Epoch))
		}
		return err
	})
	return cmp.Or(err, verdict)
}

// NoWrite implements scenario.Checks. A slow machine can only make it miss a write, never see one that is not there.
func (c *ScenarioCluster) NoWrite(ctx context.Context, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	if c.Ledger.WaitAck(ctx) == nil {
		return errors.New("a write was acknowledged")
	}
	return nil
}

// LoadScenarios reads e2e/scenarios, with the controls that must fail.
func LoadScenarios(t *testing.T) (all []*scenario.Scenario) {
	t.Helper()
	for _, dir := range []string{"e2e/scenarios", "e2e/scenarios/controls"} {
		list, err := scenario.Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, list...)
	}
	return all
}

// NewScenarioCluster gives a cluster the faults and questions of scenarios.
func NewScenarioCluster(tc *Cluster) *ScenarioCluster {
	return &ScenarioCluster{Cluster: tc, frozen: map[string][]int{}, wires: map[wireKey]*shaper.Wire{}, StepTimeout: StepLimit}
}
