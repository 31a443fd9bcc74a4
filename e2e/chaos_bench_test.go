// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/machines"
	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/e2e/watch"
)

const (
	// clusterLife is how long one cluster is hurt. Then a new one takes its place, so that neither disk nor memory fill up.
	clusterLife = 15 * time.Minute
	// seedsPerCluster is how many scenarios have seeds of their own.
	seedsPerCluster = 1000
	// mostMissed is how many rounds of one cluster may be given up: see aimed.
	mostMissed = 3
	// chaosPort is the first port of the first run on this machine. Each other one has the next ten.
	chaosPort = 26500
	chaosRuns = 10
)

// TestChaos hurts clusters for PGQ_CHAOS_HOURS, or until one breaks a promise or does not recover. Each has a seed, which draws where it
// runs, how its clients reach it, and all scenarios. `make chaos` runs it.
func TestChaos(t *testing.T) {
	hours, err := strconv.ParseFloat(os.Getenv("PGQ_CHAOS_HOURS"), 64)
	if err != nil {
		t.Fatalf("PGQ_CHAOS_HOURS: %v", err)
	}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM) // it shall leave nothing behind
	defer stop()
	total, place := newTally(), freePlace(t)
	end := time.Now().Add(time.Duration(hours * float64(time.Hour)))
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
	round := benchNumber(t, "PGQ_CHAOS_ROUND", 1)
	for n := seed.First(); time.Now().Before(end) && !t.Failed() && ctx.Err() == nil; n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			c := startChaos(ctx, t, n, place, total)
			c.hurtUntil(min(time.Until(end), clusterLife), round)
		})
		round = 1
	}
	t.Log(total)
}

// freePlace is a number that no other run on this machine has, so that several can go on side by side.
func freePlace(t *testing.T) int {
	t.Helper()
	for place := range chaosRuns {
		if l, err := net.Listen("unix", fmt.Sprintf("@pgq-chaos-%d", place)); err == nil { // the kernel frees the name, however the run ends
			t.Cleanup(func() { _ = l.Close() })
			return place
		}
	}
	t.Fatalf("%d runs go on already", chaosRuns)
	return 0
}

// chaos is a cluster under attack and under watch.
type chaos struct {
	*containers
	seed   uint64
	tally  *tally
	round  int
	missed int       // rounds that were given up
	began  time.Time // the round
	told   []line    // what was done to it
	dir    string    // for the logs, if they are needed
	where  string
}

// startChaos starts a cluster as its seed wants it.
func startChaos(ctx context.Context, t *testing.T, n uint64, place int, total *tally) *chaos {
	t.Helper()
	rng := rand.New(rand.NewPCG(n, 2))
	onMachines, gateway, local, bulk := rng.IntN(3) == 0, rng.IntN(2) == 0, rng.IntN(3) == 0, rng.IntN(2) == 0
	c := &chaos{seed: n, tally: total, began: time.Now(), dir: filepath.Join("..", ".cache", "chaos", fmt.Sprint(n)), where: "one machine"}
	set := setup{project: fmt.Sprintf("pgq-chaos%d", place), port: chaosPort + 10*place, minutes: 60, mute: true}
	if onMachines {
		c.where = "three machines"
		set.lab = chaosLab(t, set.project)
	}
	w := quietWorld(t, set)
	var stop context.CancelCauseFunc
	w.ctx, stop = context.WithCancelCause(w.ctx)
	context.AfterFunc(ctx, func() { stop(errStopped) })
	c.containers = &containers{world: w, lab: set.lab, frozen: map[string][]int{}, most: stepLimit}
	w.must(os.MkdirAll(c.dir, 0o755))
	t.Cleanup(c.end)

	dsn, err := w.DSN()
	c.where += ", clients with a list of nodes"
	if gateway {
		w.must(w.Up(w.ctx, stack.Gateway))
		w.must(w.WaitGateway(w.ctx))
		dsn, err = w.Address()
		c.where = strings.Replace(c.where, "a list of nodes", "a gateway", 1)
	}
	w.must(err)
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: dsn, Writers: 2, Pace: 20 * time.Millisecond, Lookup: w.from.Lookup, Dial: w.from.Dial})
	w.must(err)
	opt := watch.Options{DSN: dsn, Nodes: map[string]string{}, Lookup: w.from.Lookup, Dial: w.from.Dial, Seed: n, Local: local, Bulk: bulk, Fate: w.fate, Broken: c.broken}
	for _, node := range w.Nodes() {
		opt.Nodes[node], err = w.NodeDSN(node)
		w.must(err)
	}
	c.watch, err = watch.Start(w.ctx, opt)
	w.must(err)
	total.cluster(c)
	t.Logf("cluster %d: %s, local commits: %t, large writes: %t", n, c.where, local, bulk)
	return c
}

var errStopped = errors.New("somebody stopped it")

func chaosLab(t *testing.T, name string) *machines.Lab {
	t.Helper()
	lab, err := machines.New(t.Context(), machines.Options{
		Name: name, Dir: filepath.Join(os.TempDir(), name), Names: append(nodes[:3:3], application), Images: []string{image()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := lab.Close(); err != nil {
			t.Error(err)
		}
	})
	return lab
}

// broken takes a promise that was broken. The round is the last one then.
func (c *chaos) broken(err error) {
	c.say("A PROMISE IS BROKEN")
	c.t.Errorf("a promise is broken: %v", err)
}

// hurtUntil plays scenarios for so long, from a round on. In the end every checker gives its verdict, also if one has objected before.
func (c *chaos) hurtUntil(life time.Duration, first int) {
	c.t.Helper()
	for end := time.Now().Add(life); time.Now().Before(end) && !c.t.Failed(); first++ {
		c.round, c.began = first, time.Now()
		err := c.play()
		if errors.Is(context.Cause(c.ctx), errStopped) {
			return
		}
		if err != nil {
			c.t.Error(err)
		}
	}
	c.watch.Stop()
	ctx, cancel := c.limit(stepLimit)
	defer cancel()
	c.must(c.Heal(ctx))
	rows, err := c.ledger.Verify(ctx, c.ledger.Stop())
	c.must(errors.Join(err, rows.Err(), c.watch.Check(ctx)))
}

// aimed are the steps that need a node in a certain state, such as a Postgres that runs. Nobody has promised that it is still so: a lease may just
// have ended. If one fails, the rest of its scenario is left out. That is told and counted, and the cluster still has to become whole.
var aimed = []string{"let", "kill", "bounce", "freeze", "cut", "drop", "grow", "block", "promote", "switchover", "wait ahead"}

func isAimed(step string) bool {
	return slices.ContainsFunc(aimed, func(begin string) bool { return strings.HasPrefix(step+" ", begin+" ") })
}

// play plays one round. After each scenario the cluster must be whole, with all rows and a right book of the bank.
func (c *chaos) play() error {
	list, err := c.scenarios()
	if err != nil {
		return err
	}
	for _, s := range list {
		err := scenario.Play(c.ctx, s, c, c.say)
		if e, ok := errors.AsType[*scenario.StepError](err); ok && c.ctx.Err() == nil && isAimed(e.Step.Text) {
			c.t.Logf("round %d is given up: %v", c.round, err)
			if c.missed++; c.missed > mostMissed {
				return errors.New("so many faults do not miss by chance")
			}
			c.say("abandoned")
			_, err = c.Struck(c.ctx)
		}
		for _, next := range []func(context.Context) error{func(context.Context) error { return c.reset() }, c.NoLoss, c.watch.Check} {
			if err == nil {
				err = next(c.ctx)
			}
		}
		if err != nil {
			return err
		}
	}
	c.tally.round()
	return nil
}

// scenarios are what a round plays: a random one, or the files whose names hold PGQ_SCENARIOS.
func (c *chaos) scenarios() ([]*scenario.Scenario, error) {
	if os.Getenv("PGQ_SCENARIOS") != "" {
		return slices.DeleteFunc(pick(c.t), func(s *scenario.Scenario) bool {
			return s.NotIn(scenario.Containers) != "" || len(s.Settings) > 0 || s.Fails+s.Open != ""
		}), nil
	}
	s, err := scenario.Parse("random.txt", scenario.Random(c.seed*seedsPerCluster+uint64(c.round), 8, c.lab == nil))
	return []*scenario.Scenario{s}, err
}

// say takes note of a step.
func (c *chaos) say(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.told = append(c.told, line{time.Now(), "chaos", text})
	c.tally.step(text)
}

// Wipe implements scenario.Faults. The container takes its log with it.
func (c *chaos) Wipe(ctx context.Context, node string) error {
	if err := c.keepLog(ctx, node); err != nil {
		return err
	}
	return c.containers.Wipe(ctx, node)
}

// end keeps the logs and tells the story if the test has failed, and leaves nothing behind if not.
func (c *chaos) end() {
	if c.watch != nil {
		c.ledger.Stop()
		c.watch.Stop()
		c.tally.over(c)
	}
	if !c.t.Failed() {
		c.must(os.RemoveAll(c.dir))
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for _, n := range append(c.Nodes(), stack.Gateway) {
		if err := c.keepLog(ctx, n); err != nil {
			c.t.Log(err)
		}
	}
	story, err := c.story()
	if err != nil {
		c.t.Log(err)
	}
	c.t.Logf("cluster %d, round %d (%s):\n%s\nthe logs of all nodes and the whole story: .cache/chaos/%[1]d\nagain: make chaos SEED=%[1]d ROUND=%[2]d",
		c.seed, c.round, c.where, story)
}

// keepLog copies what a node's container has printed so far.
func (c *chaos) keepLog(ctx context.Context, node string) error {
	if c.lab != nil && node != stack.Gateway {
		if err := c.lab.Boot(ctx, node); err != nil {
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
