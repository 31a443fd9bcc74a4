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
	l.m.onMaintenanceDone(&runningTask{}, Done{Result: Result{Full: "all connections are taken", Holder: "by hunter2", Hoard: "a slot retains WAL"}})
	l.step(ArchivedSeen{Trouble: "the archive has a gap"})
	s := l.m.Status()
	if got := fmt.Sprint(s.Problems); got != "[all connections are taken: by hunter2 a slot retains WAL the archive has a gap]" {
		t.Errorf("got %s", got)
	}
	// Older nodes show Trouble to everybody.
	if !strings.HasPrefix(s.Trouble, "all connections are taken") || strings.Contains(s.Trouble, "hunter2") {
		t.Errorf("the trouble is %q", s.Trouble)
	}
}

func TestTroubleKeepsQuote(t *testing.T) {
	const text = "postgres exited: FATAL:  no directory"
	if got := troubleText(cluster.NewProblem("any", cluster.SeverityError, text, "")); got != text {
		t.Errorf("got %q", got)
	}
}

func TestProblemsAreBounded(t *testing.T) {
	l, long := newPrimary(t), strings.Repeat("€", 100_000)
	l.m.node.found = slices.Repeat(cluster.Problems{{Code: "long", Summary: long, Detail: long}}, 100)
	s := l.m.Status()
	if text, err := json.Marshal(s); err != nil || len(text) > 16<<10 || len(s.Problems) != maxProblems || !utf8.ValidString(s.Trouble) {
		t.Errorf("%d problems in %d bytes, %v", len(s.Problems), len(text), err)
	}
}

func TestStalledLogIsAWarning(t *testing.T) {
	l := newPrimary(t)
	l.step(LogSeen{Dropped: 12})
	s := l.m.Status()
	if found := s.Problems.With("log_stalled"); len(found) != 1 || !strings.Contains(found[0].Summary, "12 lines") || s.Trouble != "" {
		t.Errorf("the problems are %q, and the trouble is %q", s.Problems, s.Trouble)
	}
	l.step(LogSeen{})
	if found := l.m.Status().Problems.With("log_stalled"); len(found) > 0 {
		t.Errorf("after the stall: %q", found)
	}
}
