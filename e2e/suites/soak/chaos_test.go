// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/e2e/watch"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	// clusterLife is how long one cluster is used. It is then replaced, so that disk and memory do not fill up.
	clusterLife = 15 * time.Minute
	// seedsPerCluster is the number of scenario seeds reserved for each cluster.
	seedsPerCluster = 1000
	// maxAbandonedRounds is how many rounds of one cluster may be abandoned: see stateDependentSteps.
	maxAbandonedRounds = 3
)

// TestChaos injects faults for PGQ_CHAOS_HOURS, or until a cluster violates a guarantee or does not recover. Each
// cluster's seed determines its topology, how clients connect, and all scenarios.
func TestChaos(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	period := harness.Deadline(t, soakLength(t)) // a signal ends it too
	total := newChaosStats()
	end, _ := period.Deadline()
	done := make(chan struct{})
	defer close(done)
	go func() {
		for tick := time.NewTicker(time.Minute); ; {
			select {
			case <-tick.C:
				fmt.Println(total)
			case <-done:
				return
			}
		}
	}()
	round := harness.EnvInt(t, "PGQ_CHAOS_ROUND", 1)
	for n := seed.First(); period.Err() == nil && !t.Failed(); n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			c := startChaos(t, n, total)
			c.runRounds(min(time.Until(end), clusterLife), round)
		})
		round = 1
	}
	t.Log(total)
}

func soakLength(t *testing.T) time.Duration {
	hours, err := strconv.ParseFloat(cmp.Or(os.Getenv("PGQ_CHAOS_HOURS"), "0.05"), 64)
	if err != nil || hours <= 0 {
		t.Fatalf("HOURS=%s is not a positive number", os.Getenv("PGQ_CHAOS_HOURS"))
	}
	return time.Duration(hours * float64(time.Hour))
}

// chaos is a cluster under fault injection and consistency checks.
type chaos struct {
	*harness.ScenarioCluster
	seed   uint64
	stats  *chaosStats
	round  int
	missed int             // rounds that were given up
	began  time.Time       // the round
	events []timelineEvent // what was done to it
	dir    string          // for the logs, if they are needed
	where  string

	changes atomic.Int64 // of primary, as last seen: in a fault no node may answer
}

// startChaos starts a cluster with the topology that its seed selects.
func startChaos(t *testing.T, n uint64, total *chaosStats) *chaos {
	t.Helper()
	rng := rand.New(rand.NewPCG(n, 2))
	onMachines, gateway, local, bulk := rng.IntN(3) == 0, rng.IntN(2) == 0, rng.IntN(3) == 0, rng.IntN(2) == 0
	c := &chaos{seed: n, stats: total, began: time.Now(), dir: filepath.Join(".cache", "chaos", fmt.Sprint(n)), where: "one machine"}
	set := harness.Options{Minutes: 60, NoLogDump: true}
	if onMachines {
		c.where = "three machines"
		set.Lab = harness.StartLab(t)
	}
	tc := harness.StartIdleCluster(t, set)
	c.ScenarioCluster = harness.NewScenarioCluster(tc)
	c.Lab = set.Lab
	tc.Must(os.MkdirAll(c.dir, 0o755))
	t.Cleanup(c.cleanUp)

	dsn, err := tc.DSN()
	c.where += ", clients with a list of nodes"
	if gateway {
		tc.Must(tc.Up(tc.Ctx, stack.Gateway))
		tc.Must(tc.WaitGateway(tc.Ctx))
		dsn, err = tc.Address()
		c.where = strings.Replace(c.where, "a list of nodes", "a gateway", 1)
	}
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: dsn, Writers: 2, Pace: 20 * time.Millisecond, Lookup: tc.From.Lookup, Dial: tc.From.Dial})
	tc.Must(err)
	opt := watch.Options{DSN: dsn, Nodes: map[string]string{}, Lookup: tc.From.Lookup, Dial: tc.From.Dial, Seed: n, Local: local, Bulk: bulk, Fate: tc.TransactionStatus, Broken: c.reportViolation}
	for _, node := range tc.Nodes() {
		opt.Nodes[node], err = tc.NodeDSN(node)
		tc.Must(err)
	}
	c.Watch, err = watch.Start(tc.Ctx, opt)
	tc.Must(err)
	total.clusterStarted(c)
	t.Logf("cluster %d: %s, local commits: %t, large writes: %t", n, c.where, local, bulk)
	return c
}

// reportViolation fails the test, which makes the current round the last.
func (c *chaos) reportViolation(err error) {
	c.recordStep("GUARANTEE VIOLATED")
	c.T.Errorf("guarantee violated: %v", err)
}

// runRounds plays scenarios for the given time, starting at round first. At the end every checker runs, even if one has
// already failed.
func (c *chaos) runRounds(life time.Duration, first int) {
	c.T.Helper()
	for end := time.Now().Add(life); time.Now().Before(end) && !c.T.Failed(); first++ {
		c.round, c.began = first, time.Now()
		err := c.playRound()
		if errors.Is(context.Cause(c.Ctx), harness.ErrInterrupted) {
			return
		}
		if err != nil {
			c.T.Error(err)
		}
	}
	c.Watch.Stop()
	ctx, cancel := c.WithTimeout(harness.HangTimeout)
	defer cancel()
	c.Must(c.Heal(ctx))
	rows, err := c.Ledger.Verify(ctx, c.Ledger.Stop())
	c.Must(errors.Join(err, rows.Err(), c.Watch.Check(ctx)))
}

// stateDependentSteps need a node in a certain state, such as a running Postgres. That is not guaranteed: a lease may
// just have expired. If one fails, the rest of its scenario is skipped and counted, and the cluster must still become
// redundant.
var stateDependentSteps = []string{"let", "kill", "bounce", "freeze", "cut", "impair", "drop", "grow", "block", "promote", "switchover", "wait ahead"}

func isStateDependent(step string) bool {
	return slices.ContainsFunc(stateDependentSteps, func(begin string) bool { return strings.HasPrefix(step+" ", begin+" ") })
}

// playRound plays one round. After each scenario the cluster must be redundant, with all rows and a consistent bank.
func (c *chaos) playRound() error {
	list, err := c.scenarios()
	if err != nil {
		return err
	}
	for _, s := range list {
		err := scenario.Play(c.Ctx, s, c, c.recordStep)
		if e, ok := errors.AsType[*scenario.StepError](err); ok && c.Ctx.Err() == nil && isStateDependent(e.Step.Text) {
			c.T.Logf("round %d is given up: %v", c.round, err)
			if c.missed++; c.missed > maxAbandonedRounds {
				return errors.New("too many abandoned rounds to be chance")
			}
			c.recordStep("abandoned")
			_, err = c.Struck(c.Ctx)
		}
		for _, next := range []func(context.Context) error{func(context.Context) error { return c.Reset() }, c.NoLoss, c.Watch.Check} {
			if err == nil {
				err = next(c.Ctx)
			}
		}
		if err != nil {
			return err
		}
	}
	c.stats.round()
	return nil
}

// scenarios returns a random scenario, or the files whose names contain PGQ_CHAOS_SCENARIO.
func (c *chaos) scenarios() ([]*scenario.Scenario, error) {
	if part := os.Getenv("PGQ_CHAOS_SCENARIO"); part != "" {
		return slices.DeleteFunc(harness.LoadScenarios(c.T), func(s *scenario.Scenario) bool {
			return part != "all" && !strings.Contains(s.File, part) || s.NotIn(scenario.Containers) != "" || len(s.Settings) > 0 || s.Fails+s.Open != ""
		}), nil
	}
	s, err := scenario.Parse("random.txt", scenario.Random(c.seed*seedsPerCluster+uint64(c.round), 8, c.Lab == nil))
	return []*scenario.Scenario{s}, err
}

// recordStep adds a step to the timeline and the statistics.
func (c *chaos) recordStep(text string) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.events = append(c.events, timelineEvent{time.Now(), "chaos", text})
	c.stats.step(text)
}

// Wipe implements scenario.Faults. It first saves the log, which is removed with the container.
func (c *chaos) Wipe(ctx context.Context, node string) error {
	if err := c.saveLog(ctx, node); err != nil {
		return err
	}
	return c.ScenarioCluster.Wipe(ctx, node)
}

// cleanUp saves the logs and prints the timeline if the test failed. Otherwise it leaves nothing behind.
func (c *chaos) cleanUp() {
	if c.Watch != nil {
		c.Ledger.Stop()
		c.Watch.Stop()
		c.stats.clusterEnded(c)
	}
	if !c.T.Failed() {
		c.Must(os.RemoveAll(c.dir))
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for _, n := range append(c.Nodes(), stack.Gateway) {
		if err := c.saveLog(ctx, n); err != nil {
			c.T.Log(err)
		}
	}
	story, err := c.timeline()
	if err != nil {
		c.T.Log(err)
	}
	c.T.Logf("cluster %d, round %d (%s):\n%s\nthe logs of all nodes and the full timeline: .cache/chaos/%[1]d\nto repeat: make e2e RUN=TestChaos HOURS=1 SEED=%[1]d ROUND=%[2]d",
		c.seed, c.round, c.where, story)
}

// saveLog copies what a node's container has printed so far.
func (c *chaos) saveLog(ctx context.Context, node string) error {
	if c.Lab != nil && node != stack.Gateway {
		if err := c.Lab.Boot(ctx, node); err != nil {
			return err
		}
	}
	box, err := c.Container(ctx, node)
	if err != nil {
		return nil //nolint:nilerr // it was wiped, or there is no gateway
	}
	res, err := docker.Run(ctx, nil, "bash", "-c", `docker --host "${1:-unix:///var/run/docker.sock}" logs --timestamps $2 >>"$3" 2>&1`, "bash", box.Host, box.ID, filepath.Join(c.dir, node+".log"))
	if err != nil {
		return fmt.Errorf("keep the log of %s: %w: %s", node, err, res.Stderr)
	}
	return nil
}
