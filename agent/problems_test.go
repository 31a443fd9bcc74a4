// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestStatusHasEveryProblem(t *testing.T) {
	l := newPrimary(t)
	if n := testing.AllocsPerRun(10, func() { bounded(l.m.listProblems()) }); n != 0 || l.m.Status().Problems != nil {
		t.Fatalf("a healthy node allocates %v times for %v", n, l.m.Status().Problems)
	}
	l.m.onMaintenanceDone(&runningTask{}, Done{Result: Result{Problems: cluster.Problems{
		{Code: cluster.ProblemConnections, Severity: cluster.SeverityCritical, Summary: "all connections are taken", Detail: "by hunter2"},
		{Code: cluster.ProblemWALRetained, Severity: cluster.SeverityError, Summary: "a slot retains WAL"},
	}}})
	l.step(ArchivedSeen{Incomplete: "the archive has a gap"})
	s := l.m.Status()
	if got := fmt.Sprint(s.Problems); got != "[all connections are taken: by hunter2 a slot retains WAL the archive has a gap]" {
		t.Errorf("got %s", got)
	}
}

func TestProblemsAreBounded(t *testing.T) {
	l, long := newPrimary(t), strings.Repeat("€", 100_000)
	l.m.node.found = slices.Repeat(cluster.Problems{{Code: "long", Summary: long, Detail: long}}, 100)
	s := l.m.Status()
	if text, err := json.Marshal(s); err != nil || len(text) > 16<<10 || len(s.Problems) != maxProblems || !utf8.ValidString(troubleOf(s)) {
		t.Errorf("%d problems in %d bytes, %v", len(s.Problems), len(text), err)
	}
}

func TestStalledLogIsAWarning(t *testing.T) {
	l := newPrimary(t)
	l.step(LogSeen{Dropped: 12})
	s := l.m.Status()
	if found := s.Problems.With("log_stalled"); len(found) != 1 || !strings.Contains(found[0].Summary, "12 lines") || troubleOf(s) != "" {
		t.Errorf("the problems are %q, and the trouble is %q", s.Problems, troubleOf(s))
	}
	l.step(LogSeen{})
	if found := l.m.Status().Problems.With("log_stalled"); len(found) > 0 {
		t.Errorf("after the stall: %q", found)
	}
}

// troubleOf returns the text of the first serious problem, or "".
func troubleOf(s cluster.Status) string { return s.Problems.Trouble().String() }
