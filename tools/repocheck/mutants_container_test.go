// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package repocheck

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/seed"
)

// brokenImage is the image under test with another binary.
const brokenImage = "pgquorum:broken"

// TestContainerMutants: a scenario on containers that no broken build fails proves nothing. Each build with a line
// "container SCENARIO" becomes an image, and that scenario must fail on it; CI shows that it passes on the real one. The line may name
// SUITE.TestName too. The lines "says" name the failure, so that an unrelated timeout is no catch. With "chaos SEED" all checkers of
// TestChaos watch the scenario.
func TestContainerMutants(t *testing.T) {
	played := 0
	for _, m := range readMutants(t) {
		if m.scenario == "" || !m.asked() {
			continue
		}
		played++
		t.Run(strings.ReplaceAll(m.name, " ", "_"), func(t *testing.T) {
			m.image(t)
			missing, runs := m.says, 1
			if m.seed != "" {
				runs = chaosRuns
			}
			for range runs {
				out := m.play(t)
				if missing = slices.DeleteFunc(missing, func(text string) bool { return strings.Contains(out, text) }); len(missing) == 0 {
					return
				}
			}
			t.Errorf("%s (%s): in %d runs no failure said %q", m.name, m.rule, runs, missing)
		})
	}
	if played == 0 {
		t.Fatal("no broken build has a scenario for containers")
	}
}

// chaosRuns is how often a broken build is played until every checker has spoken. That of the registers sees a lost write only if somebody
// reads the register before the next write.
const chaosRuns = 4

// play runs the scenario or the test, which must fail, and returns the messages of its failures.
func (m *sourceMutant) play(t *testing.T) string {
	t.Helper()
	suite, run, name := "failover", "Scenarios$/^"+m.scenario+"$", "Scenarios/"+m.scenario
	switch {
	case m.seed != "":
		suite, run, name = "soak", "^TestChaos$", "TestChaos"
	case strings.Contains(m.scenario, ".Test"):
		suite, name, _ = strings.Cut(m.scenario, ".")
		run = "^" + name + "$"
	}
	cmd := exec.Command("go", "test", "-vet=off", "-tags", "e2e", "-count=1", "-timeout", "20m", "-run", run, "-json", "./e2e/suites/"+suite)
	cmd.Env = append(os.Environ(), "PGQUORUM_IMAGE="+brokenImage, "PGQ_CHAOS_SCENARIO="+m.scenario, "PGQ_ROUNDS=5", "PGQ_CHAOS_HOURS=0.04", seed.Variable+"="+m.seed)
	out, err := cmd.CombinedOutput()
	var all, messages strings.Builder
	failed := false
	for line := range bytes.Lines(out) {
		var event struct{ Action, Test, Output, OutputType string }
		if json.Unmarshal(line, &event) != nil {
			event.Output = string(line)
		}
		all.WriteString(event.Output)
		if strings.HasPrefix(event.OutputType, "error") { // the rest has every step, and the nodes' logs
			messages.WriteString(event.Output)
		}
		failed = failed || event.Action == "fail" && strings.HasSuffix(event.Test, name)
	}
	if !failed {
		t.Fatalf("%s (%s) is not found by %s: %v\n%s", m.name, m.rule, m.scenario, err, &all)
	}
	t.Log(&messages)
	return messages.String()
}

// image builds the broken program into an image.
func (m *sourceMutant) image(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	out, err := m.build(t, dir, filepath.Join(dir, "pgquorum"))
	if err == nil {
		file := "FROM " + cmp.Or(os.Getenv("PGQUORUM_IMAGE"), "pgquorum:18") + "\nCOPY pgquorum /usr/local/bin/pgquorum\n"
		if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err = exec.Command("docker", "build", "-q", "-t", brokenImage, dir).CombinedOutput()
	}
	if err != nil {
		t.Fatalf("build %s: %v\n%s", m.name, err, out)
	}
}

func (m *sourceMutant) build(t *testing.T, dir, program string) ([]byte, error) {
	t.Helper()
	cmd := exec.Command("images/compile", program)
	cmd.Env = append(os.Environ(), "GOFLAGS=-overlay="+m.overlay(t, dir))
	return cmd.CombinedOutput()
}
