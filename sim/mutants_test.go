// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/e2e/seed"
)

// samples is the number of parts into which the mutants that are caught quickly are divided. Each run tries one part,
// by the clock.
const samples = 5

// TestMutants checks the checkers: each mutant must be caught within some seeds, and by an invariant of safety. That
// the cluster does not recover is not enough.
func TestMutants(t *testing.T) {
	part := int(seed.First() % samples)
	if !*flagMutants {
		t.Logf("part %d of %d; make mutants runs all", part+1, samples)
	}
	for i, m := range mutants {
		if !*flagMutants && (i%samples != part || m.maxSeeds > 100) {
			continue
		}
		t.Run(strings.ReplaceAll(string(m.name), " ", "_"), func(t *testing.T) {
			began := time.Now()
			for seed := uint64(1); seed <= uint64(m.maxSeeds); seed++ {
				if err := m.violation(t, seed); err != nil {
					t.Logf("%s: caught by seed %d after %s: %v", m.name, seed, time.Since(began).Round(time.Millisecond), err)
					return
				}
			}
			t.Errorf("%s: not caught in %d seeds", m.name, m.maxSeeds)
		})
	}
}

// violation runs the mutant with one seed, and returns the failure that counts as catching it.
func (m mutantSpec) violation(t *testing.T, seed uint64) error {
	if m.scenario != "" {
		all := loadScenarios(t, scenarioDir)
		_, err := playScenario(t, all[slices.IndexFunc(all, func(s *scenario.Scenario) bool { return s.File == m.scenario })], seed, m.name)
		return err
	}
	opt := seedOptions(seed)
	opt.Mutant, opt.With = m.name, m.with
	if m.opt != nil {
		m.opt(&opt)
	}
	_, o := runSeed(t, opt)
	if r := ViolatedRule(o.Err); r == "" || r == "liveness" && !m.liveness {
		return nil
	}
	return o.Err
}

// TestMutantLSN plays a case that random seeds do not hit. The old primary comes back with WAL that nobody else has,
// and with more of it than the next epoch has acknowledged. Then all nodes are killed, and the old WAL must not win.
func TestMutantLSN(t *testing.T) {
	run := func(seed uint64, m Mutant) error {
		w := newWorld(t, Options{Seed: seed, Data: 3, Clients: 12, Mutant: m})
		w.startAll()
		if ok, err := w.Until(30*time.Second, func() bool { return w.Healthy() == "" }); err != nil || !ok {
			return errors.Join(err, errors.New(w.Healthy()))
		}
		p := w.serving()
		for i := range w.nodes {
			w.net.cutPG[p.idx][i], w.net.cutPG[i][p.idx] = true, true
		}
		if err := w.Run(150 * time.Millisecond); err != nil {
			return err
		}
		p.kill()
		w.net.heal()
		for n := len(w.check.acks); len(w.check.acks) == n && w.now < time.Minute; {
			if err := w.Run(100 * time.Microsecond); err != nil {
				return err
			}
		}
		for _, n := range w.nodes {
			n.kill()
			n.start()
		}
		return w.Run(20 * time.Second)
	}
	caught := 0
	for seed := uint64(1); seed <= 10; seed++ {
		if err := run(seed, MutantNone); err != nil {
			t.Fatalf("the unmutated build, seed %d: %v", seed, err)
		}
		if err := run(seed, MutantLSN); err != nil {
			t.Logf("seed %d: %v", seed, err)
			caught++
		}
	}
	if caught == 0 {
		t.Error("not caught")
	}
}

// TestMutantReceipt plays another: grants are still on their slow way when the primary's requests stop arriving. A lease that
// counted from their receipt would outlast the voters' wait (PROTOCOL 4.1).
func TestMutantReceipt(t *testing.T) {
	run := func(m Mutant) error {
		w := newWorld(t, Options{Seed: 1, Data: 3, Clients: 2, Mutant: m})
		w.startAll()
		healthy(t, w, 30*time.Second)
		w.mustRun(t, 5*time.Second) // raft leadership leaves the primary
		p := w.serving().idx
		for i := range w.nodes {
			w.net.delay[i][p] = 900 * time.Millisecond
		}
		w.mustRun(t, 3*time.Second)
		for i := range w.nodes {
			w.net.cut[p][i] = true
		}
		return w.Run(10 * time.Second)
	}
	if err := run(MutantNone); err != nil {
		t.Fatalf("the unmutated build: %v", err)
	}
	if err := run(MutantReceipt); ViolatedRule(err) != "I2" {
		t.Errorf("not caught: %v", err)
	}
}
