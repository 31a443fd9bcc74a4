// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// goal is a figure, and the bound that it is to reach.
type goal struct {
	name       string
	got, bound float64
	atLeast    bool
}

func (g goal) String() string {
	bound, reached := "at most", g.got <= g.bound
	if g.atLeast {
		bound, reached = "at least", g.got >= g.bound
	}
	row := fmt.Sprintf("%-56s %5.2f  %s %.2f", g.name, g.got, bound, g.bound)
	if !reached {
		row += ": MISSED"
	}
	return row
}

func goalTable(goals []goal) (table string) {
	for _, g := range goals {
		table += g.String() + "\n"
	}
	return table
}

// TestBenchGoals prints the goals for speed with the figures reached, each beside its peer in one run. PGQ_BENCH_PART
// selects parts.
func TestBenchGoals(t *testing.T) {
	parts := []struct {
		name    string
		measure func(*testing.T) []goal
	}{{"gateway", gatewayGoals}, {"commits", commitGoals}, {"idle", idleGoals}, {"outage", outageGoals}}
	only, known := strings.Fields(os.Getenv("PGQ_BENCH_PART")), 0
	var goals []goal
	for _, p := range parts {
		if len(only) == 0 || slices.Contains(only, p.name) {
			known++
			t.Run(p.name, func(t *testing.T) { goals = append(goals, p.measure(t)...) })
		}
	}
	if known < len(only) {
		t.Errorf("not all of %q are parts: gateway, commits, idle, outage", only)
	}
	t.Logf("goals\n%s", goalTable(goals))
}
