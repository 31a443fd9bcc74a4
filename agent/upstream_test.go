// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestUpstreamMoves: a standby whose primary has another address follows it there. Its Postgres may have found another
// node at the old one, and stream from that (PROTOCOL 5.5.c).
func TestUpstreamMoves(t *testing.T) {
	l := newStandby(t)
	l.all = nil
	for _, host := range []string{"a", "elsewhere"} {
		l.step(LinkDown{Inc: 1, Boot: bootOf(1), Out: true})
		l.step(LinkUp{Inc: 1, Name: "a", Boot: bootOf(1), Out: true, Host: host})
		if moved := host != "a"; (l.latestTask(TaskFence) != nil) != moved {
			t.Fatalf("linked at %s: rule %s", host, l.m.decision.rule)
		}
	}
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	if o := l.latestTask(TaskSetUpstream); o == nil || o.Host != "elsewhere" {
		t.Errorf("rule %s, upstream task %+v", l.m.decision.rule, o)
	}
}

// TestNewCopyLosesItsUpstream: the start of a new clone waits for WAL. It is given up when the primary has moved, or
// has asked it to detach (PROTOCOL 5.5.c).
func TestNewCopyLosesItsUpstream(t *testing.T) {
	for name, change := range map[string]func(*harness){
		"moved":    func(l *harness) { l.step(LinkUp{Inc: 1, Name: "a", Boot: bootOf(1), Out: true, Host: "elsewhere"}) },
		"detached": func(l *harness) { l.receive(1, cluster.Envelope{Detach: &cluster.Detach{Epoch: 2}}) },
	} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Claim: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		l.step(Tick{})
		if start := l.latestTask(TaskStartStandby); start == nil || start.Host != "a" || l.latestTask(TaskKill) != nil {
			t.Fatalf("%s: started with %+v; rule %s", name, start, l.m.decision.rule)
		}
		if change(l); l.latestTask(TaskKill) == nil {
			t.Errorf("%s: the start is not cancelled", name)
		}
	}
}

// TestSetUpstreamAfterFailure: setting the upstream fails because Postgres has exited. After the restart it is set once
// more, and stays in force.
func TestSetUpstreamAfterFailure(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	start := func() {
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: at})
		l.finishTask(TaskStartStandby, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	}
	start()
	first := l.latestTask(TaskSetUpstream)
	l.step(Exited{Why: "crashed"})
	l.step(Done{ID: first.ID, Err: errors.New("postgres is not running")})
	l.now += time.Minute
	l.step(Tick{})
	start()
	if o := l.latestTask(TaskSetUpstream); o.ID == first.ID {
		t.Fatalf("the upstream is not set again; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	l.finishTask(TaskSetUpstream, Result{})
	if f := l.latestTask(TaskFence); f != nil {
		t.Fatalf("the new upstream is parked again; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
}

// TestHalfStarted: if it is unknown whether Postgres runs, it is killed and started again.
func TestHalfStarted(t *testing.T) {
	for _, err := range []error{errors.New("the file cannot be written"), fmt.Errorf("%w: it replays", ErrHalfStarted)} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
		l.finishTask(TaskStartStandby, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		l.step(Done{ID: l.latestTask(TaskSetUpstream).ID, Err: err})
		if killed := l.latestTask(TaskKill) != nil; killed != errors.Is(err, ErrHalfStarted) {
			t.Errorf("%v: killed %v", err, killed)
		}
	}
}

// TestNeedsWAL: a standby that needs more WAL before it accepts connections asks the primary first, and starts with it
// as its upstream.
func TestNeedsWAL(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	data := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}
	l.finishTask(TaskInspect, data)
	if first := l.latestTask(TaskStartStandby); first == nil || first.Host != "" {
		t.Fatalf("the first start is %+v", first)
	}
	l.step(Done{ID: l.latestTask(TaskStartStandby).ID, Err: fmt.Errorf("%w: 65 subtransactions", ErrNeedsWAL)})
	l.finishTask(TaskKill, Result{})
	l.now += time.Minute // after the pause that follows a failure
	l.step(Tick{})
	l.finishTask(TaskInspect, data)
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	if again := l.latestTask(TaskStartStandby); again == nil || again.App != "b.e2" {
		t.Errorf("the next start is %+v, rule %s: %s", again, l.m.decision.rule, l.m.decision.Why)
	}
}

// TestResumeOutsideSet: if somebody has paused its replay, a node streams again all the same when it has to come back
// into the durability set or become a voter (PROTOCOL 5.5.g).
func TestResumeOutsideSet(t *testing.T) {
	for _, voter := range []bool{true, false} {
		st := healthyState()
		st.D.Set = []cluster.Incarnation{1, 3}
		if !voter {
			st.Configs[0].Voters, st.Members[1].Voter = st.D.Set, false
		}
		l := newHarness(t, 2, st, nil)
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
		l.finishTask(TaskStartStandby, Result{})
		seen := Observed{PG: Facts{Running: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}}}
		l.step(seen)
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		l.finishTask(TaskSetUpstream, Result{})
		l.now += time.Second
		l.step(seen)
		l.step(Tick{})
		if l.latestTask(TaskResume) == nil {
			t.Errorf("voter %v: replay is not resumed", voter)
		}
	}
}

// TestUpstreamTimeout: a standby reattaches if no WAL arrives. On a slow machine its timeout grows, and a short
// stream does not reset it: a receiver stops once more where the timeline changes (PROTOCOL 5.5.c).
func TestUpstreamTimeout(t *testing.T) {
	l := newStandby(t)
	seen := func(streaming bool) {
		l.step(Observed{PG: Facts{Running: true, Streaming: streaming, WantsWAL: !streaming}})
	}
	// after waits for WAL that never arrives, and follows the primary again. The fence for that takes some time.
	after := func(want, fence time.Duration) {
		t.Helper()
		seen(false)
		l.m.doubts = doubtState{} // no peer sends its status here
		began := l.now
		for l.m.node.upstream.state == upSet && l.now < began+time.Minute {
			l.step(Tick{})
		}
		if got := l.now - began; (got - want).Abs() > 20*time.Millisecond {
			t.Fatalf("it reattaches after %s, not %s", got, want)
		}
		l.now += fence
		l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
		l.now += maxAttachInterval
		l.step(Tick{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		l.finishTask(TaskSetUpstream, Result{})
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
