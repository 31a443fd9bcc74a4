// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestFailedInitIsNotRepeated: a founder whose first initialisation has failed reports that, and does not repeat it. A
// broken script would fail every time, and might leave something outside the database each time.
func TestFailedInitIsNotRepeated(t *testing.T) {
	st := healthyState()
	st.Phase, st.Epochs, st.System = cluster.PhaseBlank, nil, 0
	l := newHarness(t, 1, st, nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	first := l.latestTask(TaskInit)
	if first == nil {
		t.Fatalf("nothing is initialised: rule %s", l.m.decision.rule)
	}
	l.step(Done{ID: first.ID, Err: errors.New("psql:/docker-entrypoint-initdb.d/1.sql:1: ERROR:  pasword 'hunter2'")})
	for range 20 {
		l.now += maxRetryDelay
		l.step(Tick{})
		if inspect := l.latestTask(TaskInspect); l.m.tasks.inForeground(TaskInspect) {
			l.step(Done{ID: inspect.ID, Result: Result{Disk: cluster.DiskInterrupted}})
		}
	}
	s := l.m.Status()
	if again := l.latestTask(TaskInit); again.ID != first.ID || l.m.decision.rule != "R115" || !strings.Contains(troubleOf(s), "start this container again") {
		t.Errorf("rule %s, trouble %q; first task %d, last %d", l.m.decision.rule, troubleOf(s), first.ID, again.ID)
	}
	if !strings.HasPrefix(s.Said, "psql:") || strings.Contains(troubleOf(s), "hunter2") {
		t.Errorf("script output %q, trouble %q", s.Said, troubleOf(s))
	}
}

// TestLongInit: the initial data may come from a backup whose restore takes a day. The task has that time, and nothing
// else ends it.
func TestLongInit(t *testing.T) {
	const takes = 24 * time.Hour
	st := healthyState()
	st.Phase, st.Epochs, st.System = cluster.PhaseBlank, nil, 0
	l := newHarness(t, 1, st, nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	if task := l.latestTask(TaskInit); task == nil || task.Limit <= takes {
		t.Fatalf("the initialisation may not take %s: %+v", takes, task)
	}
	l.now += takes
	l.step(Tick{})
	l.finishTask(TaskInit, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x3000}})
	if l.latestTask(TaskPrepare) == nil {
		t.Errorf("the data is not used: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}
