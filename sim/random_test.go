// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/scenario"
)

// TestRandomScenarios: what TestChaos plays on containers holds here too.
func TestRandomScenarios(t *testing.T) {
	start := firstSeed()
	began := time.Now()
	var virtual time.Duration
	runs := 10 * *flagRuns
	struck := map[string]int{"electing": 0, "elected": 0, "promoted": 0, "stopping": 0, "rewinding": 0, "cloning": 0, "changing": 0}
	for seed := start; seed < start+uint64(runs); seed++ {
		text := scenario.Random(seed, 8, true)
		s, err := scenario.Parse("random.txt", text)
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, text)
		}
		w, err := playScenario(t, s, seed, MutantNone)
		if err != nil {
			t.Fatalf("seed %d: %v\n%s\n%s", seed, err, text, w.Summary())
		}
		virtual += w.now
		for moment := range struck {
			struck[moment] += strings.Count(w.Summary(), "  "+moment+": ")
		}
	}
	for moment, n := range struck {
		if n == 0 {
			t.Errorf("nothing has struck at %q", moment)
		}
	}
	t.Logf("%d scenarios from seed %d, %s virtual time in %s; struck: %v", runs, start, virtual.Round(time.Second), time.Since(began).Round(time.Millisecond), struck)
}
