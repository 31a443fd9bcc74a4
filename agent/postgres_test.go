// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestExitReasonIsReported: a standby names the reason why its Postgres exited, whatever fails after that, until it
// streams again.
func TestExitReasonIsReported(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
	l.finishTask(TaskStartStandby, Result{})
	l.step(Exited{Why: "postgres ended: a record"})
	l.now += time.Minute
	l.step(Tick{})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
	fail := func(r Result) {
		l.now += time.Minute
		l.step(Tick{})
		l.step(Done{ID: l.latestTask(TaskStartStandby).ID, Err: errors.New("ensure slots: conn closed"), Result: r})
		l.finishTask(TaskKill, Result{})
		l.now += time.Minute
		l.step(Tick{})
	}
	fail(Result{})
	if got := troubleOf(l.m.Status()); got != "postgres ended: a record" {
		t.Errorf("trouble: %q", got)
	}
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
	fail(Result{Ended: Exited{Why: "postgres ended: another record"}})
	if got := troubleOf(l.m.Status()); got != "postgres ended: another record" {
		t.Errorf("trouble: %q", got)
	}
	l.m.pg.Running = true
	l.step(Observed{PG: Facts{Running: true, Streaming: true}})
	l.step(Tick{})
	if l.m.node.exitReason != "" {
		t.Errorf("it streams: %q", l.m.node.exitReason)
	}
}

// TestTimelineStays: a standby that has lost its primary does not seem to go back to the timeline of its last
// checkpoint.
func TestTimelineStays(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.m.pg.Running = true
	for _, polled := range []cluster.Timeline{2, 1} {
		if l.m.onObserved(Facts{Position: cluster.Position{Timeline: polled, LSN: 0x9000}}); l.m.pg.Position.Timeline != 2 {
			t.Errorf("Postgres reports timeline %d, and the node %s", polled, l.m.pg.Position)
		}
	}
}

// TestAbsent: a standby whose Postgres exited just as its start task finished is not considered running.
func TestAbsent(t *testing.T) {
	l := newStandby(t)
	l.step(PostgresAbsent{})
	l.now += time.Minute
	if l.step(Tick{}); l.m.pg.Running || l.latestTask(TaskInspect) == nil && l.latestTask(TaskStartStandby) == nil {
		t.Errorf("it is not started again: rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

// TestUnresponsiveIsReported: a primary that runs and is unresponsive reports why, to the others for their election and
// once in the log (PROTOCOL 5.1.e).
func TestUnresponsiveIsReported(t *testing.T) {
	const long = 12 * time.Second
	for why, f := range map[string]Facts{
		"no new connection has been accepted for 12 s":       {Shut: long},
		"the disk has not responded for 12 s":                {Hung: long},
		"postgres is running but has not responded for 12 s": {Mute: long, Shut: long},
	} {
		l := newHarness(t, 1, healthyState(), nil)
		l.m.pg.Running = true
		for range 3 {
			l.step(Observed{PG: f})
		}
		s := l.m.Status()
		if !strings.HasPrefix(s.StuckWhy, why) || troubleOf(s) != s.StuckWhy || max(s.StuckMS, s.ShutMS) != long.Milliseconds() || (s.StuckMS == 0) != (f.Mute+f.Hung == 0) {
			t.Errorf("%s: %d ms stuck, %d ms shut, %q, %q", why, s.StuckMS, s.ShutMS, s.StuckWhy, troubleOf(s))
		}
		l.step(Observed{})
		if s := l.m.Status(); s.StuckWhy+troubleOf(s) != "" {
			t.Errorf("%s: it has recovered, and still reports %q, %q", why, s.StuckWhy, troubleOf(s))
		}
		var levels []slog.Level
		for _, a := range l.all {
			if w, ok := a.(Log); ok && w.Msg == "postgres is stuck" {
				levels = append(levels, w.Level)
			}
		}
		if !slices.Equal(levels, []slog.Level{slog.LevelWarn, slog.LevelDebug}) {
			t.Errorf("%s: logged at the levels %v", why, levels)
		}
	}
}
