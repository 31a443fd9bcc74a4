// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestScenarios plays the files of e2e/scenarios that are marked quick. The simulation plays the same files on virtual time.
func TestScenarios(t *testing.T) { playScenarios(t, true) }

// TestLongScenarios plays the others.
func TestLongScenarios(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Matrix)
	playScenarios(t, false)
}

// playScenarios shares a cluster between the scenarios that want the same settings.
func playScenarios(t *testing.T, quick bool) {
	bySettings := map[string][]*scenario.Scenario{}
	all := slices.DeleteFunc(harness.LoadScenarios(t), func(s *scenario.Scenario) bool { return s.Quick != quick })
	for _, s := range harness.Sample(12, all) {
		key := fmt.Sprint(s.Settings)
		bySettings[key] = append(bySettings[key], s)
	}
	for _, key := range slices.Sorted(maps.Keys(bySettings)) {
		shared := harness.Share(t, scenarioOptions(bySettings[key][0].Settings))
		for _, s := range bySettings[key] {
			name := strings.TrimSuffix(s.File, ".txt")
			if why := s.NotIn(scenario.Containers); why != "" {
				t.Run(name, func(t *testing.T) { t.Skip(why) })
				continue
			}
			shared.Run(name, func(tc *harness.Cluster) { play(tc, s) })
		}
		shared.Finish()
	}
}

func scenarioOptions(settings []scenario.Setting) harness.Options {
	set := harness.Options{BusyWriters: true, Minutes: 60, Env: map[string]string{}, NodeEnv: map[string]map[string]string{}}
	for _, s := range settings {
		switch {
		case s.Node == "":
			set.Env[s.Name] = s.Value
		case set.NodeEnv[s.Node] == nil:
			set.NodeEnv[s.Node] = map[string]string{s.Name: s.Value}
		default:
			set.NodeEnv[s.Node][s.Name] = s.Value
		}
	}
	return set
}

// play runs one scenario, and makes the cluster redundant for the next.
func play(tc *harness.Cluster, s *scenario.Scenario) {
	t, c := tc.T, harness.NewScenarioCluster(tc)
	t.Cleanup(func() { c.RemoveVolumeCopies() })
	if s.Open != "" {
		c.StepTimeout = harness.OpenLimit
	}
	began := time.Now()
	err := scenario.Play(c.Ctx, s, c, func(text string) {
		t.Logf("%7.3f  %s", time.Since(began).Seconds(), text)
	})
	c.StepTimeout = harness.StepLimit
	switch {
	case s.Fails == "" && s.Open == "" && err != nil:
		t.Fatal(err)
	case s.Fails != "" && (err == nil || !strings.Contains(err.Error(), s.Fails)):
		t.Fatalf("it ended with %v, and not with %q", err, s.Fails)
	case s.Open != "" && err == nil:
		t.Fatalf("open: %s: it passes now: remove the line", s.Open)
	}
	if err := c.Reset(); err != nil {
		t.Fatalf("restore redundancy: %v", err)
	}
	if s.Open != "" {
		t.Skipf("open: %s: it fails, as it is known to: %v", s.Open, err)
	}
}
