// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/scenario"
)

// selectScenarios returns the scenarios marked quick, those whose names contain PGQ_SCENARIOS, or, for "all", every one
// including the controls.
func selectScenarios(t *testing.T) (all []*scenario.Scenario) {
	t.Helper()
	list, err := scenario.Load("scenarios")
	if err != nil {
		t.Fatal(err)
	}
	want := os.Getenv("PGQ_SCENARIOS")
	if want == "all" {
		controls, err := scenario.Load("scenarios/controls")
		if err != nil {
			t.Fatal(err)
		}
		return append(list, controls...)
	}
	return slices.DeleteFunc(list, func(s *scenario.Scenario) bool {
		return want == "" && !s.Quick || !strings.Contains(s.File, want)
	})
}

// TestScenarios plays e2e/scenarios on containers. Those that want the same settings share a stack: each begins with a
// redundant one. sim/scenario_test.go plays the same files on virtual time.
func TestScenarios(t *testing.T) {
	stacks := map[string]*scenarioCluster{}
	made := 0
	for _, s := range selectScenarios(t) {
		name := strings.TrimSuffix(s.File, ".txt")
		if why := s.NotIn(scenario.Containers); why != "" {
			t.Run(name, func(t *testing.T) { t.Skip(why) })
			continue
		}
		key := fmt.Sprint(s.Settings)
		c := stacks[key]
		if c == nil {
			c = newScenarioCluster(t, s.Settings, 25471+10*made)
			stacks[key] = c
			made++
		}
		if ok := t.Run(name, func(t *testing.T) { c.play(t, s) }); !ok {
			c.ledger.Stop() // the next scenario gets a new stack
			delete(stacks, key)
		}
	}
	for _, c := range stacks {
		c.stopAndVerify()
	}
}

// newScenarioCluster starts a cluster with a scenario's settings.
func newScenarioCluster(t *testing.T, settings []scenario.Setting, port int) *scenarioCluster {
	t.Helper()
	set := clusterOptions{project: fmt.Sprintf("pgq-scenarios-%d", port), port: port, env: map[string]string{}, nodeEnv: map[string]map[string]string{}}
	for _, s := range settings {
		switch {
		case s.Node == "":
			set.env[s.Name] = s.Value
		case set.nodeEnv[s.Node] == nil:
			set.nodeEnv[s.Node] = map[string]string{s.Name: s.Value}
		default:
			set.nodeEnv[s.Node][s.Name] = s.Value
		}
	}
	c := &scenarioCluster{testCluster: startCluster(t, set), frozen: map[string][]int{}, stepTimeout: stepLimit}
	t.Cleanup(func() { c.removeVolumeCopies() })
	return c
}

// play runs one scenario, and makes the cluster redundant for the next.
func (c *scenarioCluster) play(t *testing.T, s *scenario.Scenario) {
	sub := *c.testCluster
	sub.t = t
	whole := c.testCluster
	c.testCluster = &sub
	defer func() { c.testCluster = whole }()
	if s.Open != "" {
		c.stepTimeout = openLimit
	}
	began := time.Now()
	err := scenario.Play(c.ctx, s, c, func(text string) {
		t.Logf("%7.3f  %s", time.Since(began).Seconds(), text)
	})
	c.stepTimeout = stepLimit
	switch {
	case s.Fails == "" && s.Open == "" && err != nil:
		t.Fatal(err)
	case s.Fails != "" && (err == nil || !strings.Contains(err.Error(), s.Fails)):
		t.Fatalf("it ended with %v, and not with %q", err, s.Fails)
	case s.Open != "" && err == nil:
		t.Fatalf("open: %s: it passes now: remove the line", s.Open)
	}
	if err := c.reset(); err != nil {
		t.Fatalf("restore redundancy: %v", err)
	}
	if s.Open != "" {
		t.Skipf("open: %s: it fails, as it is known to: %v", s.Open, err)
	}
}
