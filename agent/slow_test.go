// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestPatienceWithAnUpstream: a standby begins anew if no WAL comes. On a slow machine it has more patience, and a short stream does not end that:
// a receiver stops once more where the timeline changes (PROTOCOL 5.5.c).
func TestPatienceWithAnUpstream(t *testing.T) {
	l := newStandby(t)
	seen := func(streaming bool) {
		l.step(Observed{PG: Facts{Running: true, Streaming: streaming, WantsWAL: !streaming}})
	}
	// after waits for WAL in vain, and follows the primary anew. The fence for that takes some time.
	after := func(want, fence time.Duration) {
		t.Helper()
		seen(false)
		began := l.now
		for l.m.node.upstream.state == upSet && l.now < began+time.Minute {
			l.step(Tick{})
		}
		if got := l.now - began; (got - want).Abs() > 20*time.Millisecond {
			t.Fatalf("it begins anew after %s, not %s", got, want)
		}
		l.now += fence
		l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
		l.now += maxAttachInterval
		l.step(Tick{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		l.finishTask(TaskOrder, Result{})
	}
	after(minSilenceTimeout, time.Millisecond)
	after(2*minSilenceTimeout, time.Millisecond)
	seen(true)
	after(4*minSilenceTimeout, time.Millisecond)
	seen(true)
	l.now += maxSilenceTimeout
	seen(true)
	after(minSilenceTimeout, time.Second)
	after(4*time.Second, time.Millisecond)
}

// TestStuck: a primary that runs and is of no use says why, to the others for their election and once in the log (PROTOCOL 5.1.e).
func TestStuck(t *testing.T) {
	const long = 12 * time.Second
	for why, f := range map[string]Facts{
		"nobody new has been let in for 12 s":             {Shut: long},
		"the disk has not answered for 12 s":              {Hung: long},
		"postgres runs and has answered nothing for 12 s": {Mute: long, Shut: long},
	} {
		l := newHarness(t, 1, healthyState(), nil)
		l.m.pg.Running = true
		for range 3 {
			l.step(Observed{PG: f})
		}
		s := l.m.Status()
		if !strings.HasPrefix(s.StuckWhy, why) || s.Trouble != s.StuckWhy || max(s.StuckMS, s.ShutMS) != long.Milliseconds() || (s.StuckMS == 0) != (f.Mute+f.Hung == 0) {
			t.Errorf("%s: %d ms stuck, %d ms shut, %q, %q", why, s.StuckMS, s.ShutMS, s.StuckWhy, s.Trouble)
		}
		l.step(Observed{})
		if s := l.m.Status(); s.StuckWhy+s.Trouble != "" {
			t.Errorf("%s: it is over, and it says %q, %q", why, s.StuckWhy, s.Trouble)
		}
		var said []slog.Level
		for _, a := range l.all {
			if w, ok := a.(Log); ok && w.Msg == "postgres is stuck" {
				said = append(said, w.Level)
			}
		}
		if !slices.Equal(said, []slog.Level{slog.LevelWarn, slog.LevelDebug}) {
			t.Errorf("%s: the log said it at the levels %v", why, said)
		}
	}
}

// TestLongReplay: a new primary has time for as long as a replay advances for which it waits, and 10 s more (PROTOCOL 5.1.f).
func TestLongReplay(t *testing.T) {
	for name, c := range map[string]struct {
		phase  cluster.Phase
		node   cluster.Incarnation
		status cluster.Status
		step   cluster.LSN
		waits  bool
	}{
		"its own":                {cluster.PhasePromoting, 1, cluster.Status{}, 1, true},
		"its own stands still":   {cluster.PhasePromoting, 1, cluster.Status{}, 0, false},
		"another one, too early": {cluster.PhasePromoting, 3, cluster.Status{Eligible: true}, 1, false},
		"a standby":              {cluster.PhasePromoted, 3, cluster.Status{Eligible: true}, 1, true},
		"a standby starts":       {cluster.PhasePromoted, 3, cluster.Status{Eligible: true, Task: string(TaskRecovery)}, 0, true},
		"a new copy starts":      {cluster.PhasePromoted, 3, cluster.Status{Eligible: true, Copying: true, Task: string(TaskRecovery)}, 0, false},
		"a standby streams":      {cluster.PhasePromoted, 3, cluster.Status{Eligible: true, Streaming: true}, 1, false},
		"a standby crashes":      {cluster.PhasePromoted, 3, cluster.Status{Task: string(TaskRecovery)}, 1, false},
	} {
		l := newStandby(t)
		l.m.st.Phase = c.phase
		l.m.leader.becomeLeader(l.m.now)
		l.m.leader.hasServed = false
		var v *cluster.LeaderView
		for range 20 {
			l.m.now += time.Second
			c.status.ReplayLSN += c.step
			p := l.m.peer(c.node)
			p.status, p.statusAt = &c.status, l.m.now
			v = l.m.leaderView()
		}
		if idle := v.EpochAge - v.Replayed; (idle == 0) != c.waits || !c.waits && v.Replayed != 0 {
			t.Errorf("%s: of %s, the last %s count", name, v.EpochAge, idle)
		}
	}
}

// TestSwitchoverWaitsForReplay: a target that has all WAL, and much of it to replay, would keep the clients waiting (PROTOCOL 10.1.b). The
// time that it gets begins after the checkpoint.
func TestSwitchoverWaitsForReplay(t *testing.T) {
	l := newPrimary(t)
	const end = 5 * cluster.SegmentBytes
	replayed := func(at cluster.LSN) {
		l.step(Observed{PG: Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 2, LSN: end}, Senders: []cluster.Sender{
			{App: cluster.SyncName("b", 2, 2), Flush: end, Replay: at, State: "streaming"},
		}}})
	}
	replayed(cluster.SegmentBytes)
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b"}})
	l.m.switchover.began -= 2 * targetCatchUpTimeout
	l.finishTask(TaskCheckpoint, Result{})
	if l.step(Tick{}); l.m.switchover.phase != switchoverCatchUp {
		t.Fatalf("phase %d with a backlog", l.m.switchover.phase)
	}
	if replayed(end); l.m.switchover.phase != switchoverHold {
		t.Fatalf("phase %d without one", l.m.switchover.phase)
	}
}

// TestNoSwitchoverToAStart: a standby that streams and lets nobody in would have to start again.
func TestNoSwitchoverToAStart(t *testing.T) {
	l := newPrimary(t)
	p := l.m.peer(2)
	before, _ := l.m.whyNotTarget(p, l.m.st.Member(2))
	p.status.Task = string(TaskRecovery)
	if why, _ := l.m.whyNotTarget(p, l.m.st.Member(2)); why == before || why == "" {
		t.Errorf("%q, and before its start %q", why, before)
	}
}

// TestBarredStandby: nobody could follow a node whose Postgres keeps the others out. It is no target (PROTOCOL 12.2.d).
func TestBarredStandby(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	if to, why := l.m.chooseTarget("b"); to != 2 {
		t.Fatal(why)
	}
	l.m.peer(2).status.Barred = true
	if to, _ := l.m.chooseTarget("b"); to != 0 {
		t.Errorf("the target is %d", to)
	}
}
