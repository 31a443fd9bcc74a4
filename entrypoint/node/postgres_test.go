// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	"github.com/pgquorum/pgquorum/pgctl/promote"
)

// fakePG notes what it is asked to do, in this order. What a test does not expect panics.
type fakePG struct {
	postgres
	mu               sync.Mutex
	calls            []string
	fails            string // what goes wrong
	running          bool
	disk             pgctl.Disk
	missingLibraries string // libraries
}

func (*fakePG) Other() (cluster.Upgraded, error) { return cluster.Upgraded{}, nil }
func (*fakePG) Discarded() []discarded.Summary   { return nil }

var errFake = errors.New("as the test wants it")

func (p *fakePG) record(what string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, what)
	if what == p.fails {
		return errFake
	}
	return nil
}

func (p *fakePG) Kill() error                         { return p.record("kill") }
func (p *fakePG) Gone(context.Context) error          { return p.record("gone") }
func (p *fakePG) Running() bool                       { return p.running }
func (p *fakePG) Port() int                           { return 0 }
func (p *fakePG) CheckSettings(context.Context) error { return p.record("check settings") }
func (p *fakePG) GateGone(context.Context) error      { return p.record("sessions gone") }
func (p *fakePG) OpenGate(context.Context) error      { return p.record("open gate") }
func (p *fakePG) SetCredentials(pgctl.Credentials)    {}
func (p *fakePG) AwaitSettings(context.Context) error { return nil }

func (p *fakePG) CloseGateFor(context.Context, pgctl.Settings) error { return p.record("close gate") }
func (p *fakePG) AddStubs(_, _ cluster.Timeline) error               { return p.record("stubs") }
func (p *fakePG) QuickWAL(bool) error                                { return p.record("quick wal") }
func (p *fakePG) Order(string, int, string) error                    { return p.record("order") }
func (p *fakePG) OldestWAL() (cluster.Position, error) {
	return cluster.Position{}, p.record("oldest wal")
}
func (p *fakePG) AdmitMembers() error                          { return p.record("admit members") }
func (p *fakePG) Start(context.Context, pgctl.StartSpec) error { return p.record("start") }

func (p *fakePG) Promote(context.Context, cluster.Timeline, cluster.Position) (promote.Result, error) {
	return promote.Result{}, p.record("promote")
}

func (p *fakePG) RefuseWrites(context.Context, bool) error { return p.record("refuse writes") }

func (p *fakePG) EndSessions(context.Context, cluster.Sessions, time.Duration) (int, error) {
	return 1, p.record("end sessions")
}

func (p *fakePG) Disk(context.Context) (pgctl.Disk, error) { return p.disk, p.record("disk") }

func (p *fakePG) Position(context.Context) pgctl.Fenced {
	_ = p.record("position")
	return pgctl.Fenced{Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x1000}}
}

func (p *fakePG) EnsureSlots(context.Context, []cluster.Place) ([]cluster.Kept, error) {
	return nil, p.record("slots")
}

func (p *fakePG) KeepLogical(context.Context, pgctl.Consumers) (pgctl.Logical, error) {
	return pgctl.Logical{}, p.record("logical slots")
}

func (p *fakePG) EndSender(context.Context, string) (cluster.LSN, error) {
	return 1, p.record("end sender")
}

func (p *fakePG) Stop(context.Context, pgctl.StopSpec) (pgctl.Stopped, error) {
	return pgctl.Stopped{}, p.record("stop")
}

// MoveForeign finds something when timeline 3 is to be followed.
func (p *fakePG) MoveForeign(t cluster.Timeline, _ cluster.History) (int, error) {
	if t == 3 {
		return 1, p.record("move foreign")
	}
	return 0, p.record("move foreign")
}

func (p *fakePG) HalfRecord(fork cluster.HistoryEntry) (bool, error) { return fork.Timeline == 3, nil }

// CutHalfRecord finds one when timeline 5 is to be followed.
func (p *fakePG) CutHalfRecord(t cluster.Timeline, _ cluster.History) (bool, error) {
	if t == 5 {
		return true, p.record("cut half record")
	}
	return false, nil
}

func (p *fakePG) Apply(context.Context, pgctl.Settings) error { return p.record("apply") }

func (p *fakePG) Settle(_ context.Context, s pgctl.SettleSpec) (cluster.LSN, error) {
	what := "settle"
	for word, on := range map[string]bool{" from zero": s.FromZero, " from async": s.FromAsync, " without barrier": s.NoBarrier} {
		if on {
			what += word // no test wants two
		}
	}
	return 1, p.record(what)
}

func (p *fakePG) Rewind(context.Context, pgctl.Source, pgctl.Expect) error { return p.record("rewind") }

func (p *fakePG) Clone(context.Context, pgctl.Source, cluster.SystemID, func(_, _ int64)) error {
	return p.record("clone")
}

// newTestShell is a shell over a fake Postgres, with a state directory.
func newTestShell(t *testing.T, p *fakePG) *shell {
	t.Helper()
	s, err := openStateFiles(t.TempDir(), "kernel")
	if err != nil {
		t.Fatal(err)
	}
	n := &node{log: slog.New(slog.DiscardHandler), files: s, pg: p}
	n.opt.Postgres.DataDir, n.counters = t.TempDir(), api.NewCounters(n.refusedLinks)
	n.loop = agent.NewLoop(agent.LoopOptions{Machine: agent.Options{Self: 1}, Clock: Now, Log: n.log})
	return newShell(n)
}

// TestOrderOfSteps: what a task may not do before another step is done, it does not do when that step fails.
func TestOrderOfSteps(t *testing.T) {
	one := agent.Settings{Names: []string{"b.e2"}, K: 1}
	for _, c := range []struct {
		rule  string
		task  agent.Task
		fails string
		want  []string
	}{
		{"4.5.b: done when no process is left", agent.Task{Kind: agent.TaskKill}, "", []string{"kill", "gone"}},
		{"4.5.b: and only then", agent.Task{Kind: agent.TaskKill}, "gone", []string{"kill", "gone"}},
		{"5.7.e: admission", agent.Task{Kind: agent.TaskAdmit}, "", []string{"check settings", "sessions gone", "open gate"}},
		{"5.7.e: settings not in force", agent.Task{Kind: agent.TaskAdmit}, "check settings", []string{"check settings"}},
		{"5.7.e: old sessions are there", agent.Task{Kind: agent.TaskAdmit}, "sessions gone", []string{"check settings", "sessions gone"}},
		{"4.5.c: no watchdog", agent.Task{Kind: agent.TaskPromote, Timeline: 2, Parent: 1}, "watchdog", []string{"close gate", "move foreign", "stubs"}},
		{"5.5.f: nothing foreign is promoted", agent.Task{Kind: agent.TaskPromote, Timeline: 3, Parent: 1}, "watchdog", []string{"close gate", "move foreign", "start", "stop", "stubs"}},
		{"4.5.c: no watchdog", agent.Task{Kind: agent.TaskPrimary, Timeline: 2}, "watchdog", nil},
		{"3.3.a", agent.Task{Kind: agent.TaskSettle, Settings: one}, "", []string{"apply", "settle"}},
		{"3.3.a", agent.Task{Kind: agent.TaskSettle, Settings: one}, "apply", []string{"apply"}},
		{"3.3.e", agent.Task{Kind: agent.TaskSettle, Settings: one, FromZero: true}, "", []string{"apply", "settle from zero"}},
		{"3.3.f", agent.Task{Kind: agent.TaskSettle, Settings: one, FromAsync: true}, "", []string{"apply", "settle from async"}},
		{"3.1.e: nobody to wait for", agent.Task{Kind: agent.TaskSettle}, "", []string{"apply", "settle without barrier"}},
		{"12.11.c", agent.Task{Kind: agent.TaskWrites, Refuse: true}, "", []string{"refuse writes"}},
		{"3.6.a: or others would wait", agent.Task{Kind: agent.TaskWrites, Refuse: true, End: cluster.SessionsWaiting}, "", []string{"refuse writes", "end sessions"}},
		{"3.6.a: not without", agent.Task{Kind: agent.TaskWrites, Refuse: true, End: cluster.SessionsWaiting}, "refuse writes", []string{"refuse writes"}},
		{"5.6.b: stubs before an answer", agent.Task{Kind: agent.TaskCheckAttach, Timeline: 4, Parent: 2}, "", []string{"stubs", "admit members", "oldest wal", "end sender"}},
		{"5.5.c: no answer to whom Postgres would refuse", agent.Task{Kind: agent.TaskCheckAttach}, "admit members", []string{"admit members"}},
		{"5.6.b: no stubs", agent.Task{Kind: agent.TaskCheckAttach, Timeline: 4, Parent: 2}, "stubs", []string{"stubs"}},
		{"5.6.b: stubs at the start", agent.Task{Kind: agent.TaskRecovery, Timeline: 4, Parent: 2}, "", []string{"start", "stubs", "slots"}},
		{"5.5.f: own history only", agent.Task{Kind: agent.TaskOrder}, "", []string{"quick wal", "order"}},
		{"5.5.f: nothing foreign", agent.Task{Kind: agent.TaskOrder, Timeline: 2}, "", []string{"move foreign", "quick wal", "order"}},
		{"5.5.f: not moved", agent.Task{Kind: agent.TaskOrder, Timeline: 2}, "move foreign", []string{"move foreign"}},
		{"5.5.f: it may be adopted", agent.Task{Kind: agent.TaskOrder, Timeline: 3}, "", []string{"move foreign", "stop", "start", "quick wal", "order"}},
		{"5.5.i: it may be read", agent.Task{Kind: agent.TaskOrder, Timeline: 5}, "", []string{"move foreign", "cut half record", "stop", "start", "quick wal", "order"}},
		{"5.5.i: not cut", agent.Task{Kind: agent.TaskOrder, Timeline: 5}, "cut half record", []string{"move foreign", "cut half record"}},
		{"5.5.i: in a catch-up", agent.Task{Kind: agent.TaskOrder, Timeline: 5, CatchUp: true}, "", []string{"cut half record", "stop", "start", "quick wal", "order"}},
		{"5.5.i: a promotion needs no restart", agent.Task{Kind: agent.TaskPromote, Timeline: 5, Parent: 1}, "watchdog", []string{"close gate", "move foreign", "stubs"}},
		{"5.5.i: it is not sent on", agent.Task{Kind: agent.TaskCheckAttach, Timeline: 5, Parent: 3}, "", []string{"stubs"}},
	} {
		p := &fakePG{fails: c.fails}
		_, err := newTestShell(t, p).Work(t.Context(), c.task, nil)
		if c.task.Kind == agent.TaskPromote {
			slices.Sort(p.calls) // two at once
		}
		if !slices.Equal(p.calls, c.want) || (err == nil) != (c.fails == "") {
			t.Errorf("%s: %s did %q, want %q; %v", c.rule, c.task.Kind, p.calls, c.want, err)
		}
	}
}

// TestAdmissionWaitsNoLonger: sessions that are doomed may hold back an admission for 500 ms, and not for ever (PROTOCOL 5.7.e).
func TestAdmissionWaitsNoLonger(t *testing.T) {
	p := &lingeringSessionsPG{}
	s := newTestShell(t, &p.fakePG)
	s.n.pg = p
	if _, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskAdmit}, nil); err != nil || p.calls[len(p.calls)-1] != "open gate" {
		t.Errorf("did %q: %v", p.calls, err)
	}
}

// lingeringSessionsPG has sessions that do not end.
type lingeringSessionsPG struct{ fakePG }

func (p *lingeringSessionsPG) GateGone(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// TestNoPositionOfFilesInUse: the end of WAL is not read from files while Postgres lives (PROTOCOL 5.2.f).
func TestNoPositionOfFilesInUse(t *testing.T) {
	p := &fakePG{disk: pgctl.Disk{Kind: pgctl.Present}, running: true}
	s := newTestShell(t, p)
	if r, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskLook}, nil); err != nil || r.Known || slices.Contains(p.calls, "position") {
		t.Errorf("it runs: %+v, %v, did %q", r, err, p.calls)
	}
	p.running = false
	if r, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskLook}, nil); err != nil || !r.Known {
		t.Errorf("it is down: %+v, %v", r, err)
	}
}

// orphanedReceiverPG has lost its postmaster. Its WAL receiver gets one more record before it ends.
type orphanedReceiverPG struct {
	fakePG
	ends time.Time
}

func (p *orphanedReceiverPG) Gone(ctx context.Context) error {
	select {
	case <-time.After(time.Until(p.ends)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *orphanedReceiverPG) Position(context.Context) pgctl.Fenced {
	f := pgctl.Fenced{Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x1000}}
	if !time.Now().Before(p.ends) {
		f.Position.LSN = 0x2000
	}
	return f
}

// TestPositionAfterTheOrphans: a WAL receiver outlives its postmaster for a moment, and what it acknowledges then counts too. A process
// that stays may be somebody's shell, and is not waited for (PROTOCOL 5.2.f).
func TestPositionAfterTheOrphans(t *testing.T) {
	for lives, want := range map[time.Duration]cluster.LSN{200 * time.Millisecond: 0x2000, time.Minute: 0x1000} {
		p := &orphanedReceiverPG{fakePG: fakePG{disk: pgctl.Disk{Kind: pgctl.Present}}}
		s := newTestShell(t, &p.fakePG)
		s.n.pg = p
		synctest.Test(t, func(t *testing.T) {
			p.ends = time.Now().Add(lives)
			if r, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskLook}, nil); err != nil || !r.Known || r.Position.LSN != want {
				t.Errorf("a process is left for %s: the WAL ends at %s, not %s: %v", lives, r.Position.LSN, want, err)
			}
		})
	}
}

// TestFailedRestart: nobody is told of the end of a Postgres that was asked to stop. So a restart for a new primary that fails at any
// step says that Postgres may be gone. For what follows, see agent.TestHalfStarted.
func TestFailedRestart(t *testing.T) {
	for fails, want := range map[string]bool{"move foreign": false, "stop": true, "start": true, "order": false} {
		_, err := newTestShell(t, &fakePG{fails: fails}).Work(t.Context(), agent.Task{Kind: agent.TaskOrder, Timeline: 3}, nil)
		if !errors.Is(err, errFake) || errors.Is(err, agent.ErrHalfStarted) != want {
			t.Errorf("%s fails: %v", fails, err)
		}
	}
}

// TestFloorBeforeTheCopy: what the node may have acknowledged is on disk before its WAL is replaced (PROTOCOL 8.4).
func TestFloorBeforeTheCopy(t *testing.T) {
	floor := cluster.Position{Timeline: 3, LSN: 0x2000}
	for _, kind := range []agent.TaskKind{agent.TaskClone, agent.TaskRewind} {
		p := &fakePG{disk: pgctl.Disk{Kind: pgctl.Empty}}
		s := newTestShell(t, p)
		dir := s.n.files.dir
		s.n.files.dir = filepath.Join(dir, "gone")
		if _, err := s.Work(t.Context(), agent.Task{Kind: kind, Floor: floor}, nil); err == nil || len(p.calls) != 0 {
			t.Errorf("%s without a floor on disk: did %q, %v", kind, p.calls, err)
		}
		s.n.files.dir = dir
		if _, err := s.Work(t.Context(), agent.Task{Kind: kind, Floor: floor}, nil); err != nil {
			t.Error(err)
		}
		if again, err := openStateFiles(dir, "kernel"); err != nil || again.floor != floor {
			t.Errorf("%s: the floor is %s after a restart: %v", kind, again.floor, err)
		}
	}
}

// TestOfferIsDurable: an offer that cannot be written is not made (PROTOCOL 9.2).
func TestOfferIsDurable(t *testing.T) {
	p := &fakePG{disk: pgctl.Disk{Kind: pgctl.Empty}}
	n := newTestShell(t, p).n
	first, err := n.makeOffer(t.Context())
	if err != nil || first.Seed == "" {
		t.Fatalf("an offer without a part of the seed: %v", err)
	}
	if _, err := os.Stat(filepath.Join(n.files.dir, "offer.json")); err != nil {
		t.Errorf("an offer is made that is not on disk: %v", err)
	}
	if again, err := n.makeOffer(t.Context()); err != nil || again.Seed != first.Seed {
		t.Errorf("another offer after a restart: peers that hold the first one form another cluster (%v)", err)
	}
	n.files.dir = filepath.Join(n.files.dir, "gone")
	if _, err := n.makeOffer(t.Context()); err == nil {
		t.Error("an offer is made that could not be written")
	}
}
