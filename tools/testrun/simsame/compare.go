// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/tools/testrun/simsame/digest"
)

// A world is one simulated cluster from its start to its end. A test may have several.
type world struct {
	test   string
	sum    string
	values int // how many went into the sum
}

// parseWorlds reads the output of the simulation. A world's sum is printed only when the next world begins, which may
// be in another test.
func parseWorlds(output string) []world {
	var worlds []world
	var test string
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		if name, found := strings.CutPrefix(line, "=== RUN"); found {
			test = strings.TrimSpace(name)
		}
		if line == digest.BeginLine {
			worlds = append(worlds, world{test: test})
		}
		if sum, found := strings.CutPrefix(line, digest.SumLine); found && len(worlds) > 0 {
			last := &worlds[len(worlds)-1]
			_, _ = fmt.Sscan(sum, &last.sum, &last.values) // digest.End has written it
		}
	}
	return worlds
}

// A comparison covers the tests that both versions have, so that a new test does not count as a change.
type comparison struct {
	worlds, values int
	differing      []string // tests, in the order of their run
	unpaired       int      // tests that only one version has
}

func compare(before, after []world) comparison {
	var c comparison
	old, _ := sumsByTest(before)
	sums, tests := sumsByTest(after)
	for _, test := range tests {
		_, paired := old[test]
		if paired && !slices.Equal(old[test], sums[test]) {
			c.differing = append(c.differing, test)
		}
		if !paired {
			c.unpaired++
		}
	}
	for test := range old {
		if _, paired := sums[test]; !paired {
			c.unpaired++
		}
	}
	for _, w := range after {
		if _, paired := old[w.test]; paired {
			c.worlds++
			c.values += w.values
		}
	}
	return c
}

// sumsByTest sorts the sums of each test, because some tests take their cases from a map, in an order that varies.
func sumsByTest(worlds []world) (sums map[string][]string, tests []string) {
	sums = map[string][]string{}
	for _, w := range worlds {
		if _, seen := sums[w.test]; !seen {
			tests = append(tests, w.test)
		}
		sums[w.test] = append(sums[w.test], w.sum)
		slices.Sort(sums[w.test])
	}
	return sums, tests
}

// firstDifference describes the first value in which two runs of a test differ.
func firstDifference(before, after []string) string {
	for i := range min(len(before), len(after)) {
		if before[i] != after[i] {
			return excerpts(before[i], after[i])
		}
	}
	return fmt.Sprintf("  %d values before, and %d after", len(before), len(after))
}

// excerpts shows the beginning of two values, which names the call, and the place where they part.
func excerpts(before, after string) string {
	const beginning, context = 60, 300
	same := 0
	for same < min(len(before), len(after)) && before[same] == after[same] {
		same++
	}
	excerpt := func(value string) string {
		value = value[:min(len(value), same+context)]
		if same <= beginning+context {
			return value
		}
		return value[:beginning] + " ... " + value[same-context:]
	}
	return fmt.Sprintf("  before: %s\n  after:  %s", excerpt(before), excerpt(after))
}
