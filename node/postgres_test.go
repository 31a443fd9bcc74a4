// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgctl/replication/promote"
)

// fakePG records its calls in order. An unexpected call panics.
type fakePG struct {
	pgInstance
	mu               sync.Mutex
	calls            []string
	fails            string // the call that fails
	running          bool
	disk             pgctl.Disk
	missingLibraries string // returned by MissingLibraries
}

func (*fakePG) AlternateDataDir() (cluster.Upgraded, error) { return cluster.Upgraded{}, nil }
func (*fakePG) ResumeInstall() error                        { return nil }
func (*fakePG) Discarded() []discarded.Summary              { return nil }

var errFake = errors.New("as the test wants it")

func (p *fakePG) Observe(context.Context) (pgctl.Status, error) {
	return pgctl.Status{}, errors.Join(p.record("observe"), pgctl.ErrNotRunning)
}

func (p *fakePG) record(what string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, what)
	if what == p.fails {
		return errFake
	}
	return nil
}

func (p *fakePG) WithdrawStaleIndexes(context.Context) (string, error) {
	return "", p.record("withdraw indexes")
}

func (p *fakePG) Kill() error                            { return p.record("kill") }
func (p *fakePG) Gone(context.Context) error             { return p.record("gone") }
func (p *fakePG) Running() bool                          { return p.running }
func (p *fakePG) Port() int                              { return 0 }
func (p *fakePG) CheckSettings(context.Context) error    { return p.record("check settings") }
func (p *fakePG) AwaitGateDrained(context.Context) error { return p.record("sessions gone") }
func (p *fakePG) OpenGate(context.Context) error         { return p.record("open gate") }
func (p *fakePG) SetCredentials(pgctl.Credentials)       {}
func (p *fakePG) AwaitSettings(context.Context) error    { return nil }

func (p *fakePG) CloseGateFor(context.Context, pgctl.Settings) error { return p.record("close gate") }
func (p *fakePG) AddStubs(_, _ cluster.Timeline) error               { return p.record("stubs") }
func (p *fakePG) SkipWALInitZero(bool) error                         { return p.record("quick wal") }
func (p *fakePG) SetUpstream(string, int, string) error              { return p.record("order") }
func (p *fakePG) OldestWAL() (cluster.Position, error) {
	return cluster.Position{}, p.record("oldest wal")
}
func (p *fakePG) AdmitMembers() error                          { return p.record("admit members") }
func (p *fakePG) Start(context.Context, pgctl.StartSpec) error { return p.record("start") }

func (p *fakePG) Promote(context.Context, cluster.Timeline, cluster.Position) (promote.Result, error) {
	return promote.Result{}, p.record("promote")
}

func (p *fakePG) RefuseWrites(context.Context, bool) error { return p.record("refuse writes") }

func (p *fakePG) TerminateSessions(context.Context, cluster.Sessions, time.Duration) (int, error) {
	return 1, p.record("end sessions")
}

func (p *fakePG) Disk(context.Context) (pgctl.Disk, error) { return p.disk, p.record("disk") }

func (p *fakePG) Position(context.Context) pgctl.Fenced {
	_ = p.record("position")
	return pgctl.Fenced{Known: true, Position: cluster.Position{Timeline: 1, LSN: 0x1000}}
}

func (p *fakePG) EnsureSlots(context.Context, []cluster.SlotTarget) ([]cluster.RetainedWAL, error) {
	return nil, p.record("slots")
}

func (p *fakePG) DropLeftSlots(context.Context, []string) error { return nil }

func (p *fakePG) MaintainLogicalSlots(context.Context, pgctl.LogicalSlotSpec) (pgctl.LogicalSlotStatus, error) {
	return pgctl.LogicalSlotStatus{}, p.record("logical slots")
}

func (p *fakePG) TerminateSender(context.Context, string) (cluster.LSN, error) {
	return 1, p.record("end sender")
}

func (p *fakePG) Stop(context.Context, pgctl.StopSpec) (pgctl.Stopped, error) {
	return pgctl.Stopped{}, p.record("stop")
}

// MoveForeignWAL finds something when timeline 3 is to be followed.
func (p *fakePG) MoveForeignWAL(t cluster.Timeline, _ cluster.History) (int, error) {
	if t == 3 {
		return 1, p.record("move foreign")
	}
	return 0, p.record("move foreign")
}

func (p *fakePG) HasPartialRecord(fork cluster.HistoryEntry) (bool, error) {
	return fork.Timeline == 3, nil
}

// TruncatePartialRecord finds one when timeline 5 is to be followed.
func (p *fakePG) TruncatePartialRecord(t cluster.Timeline, _ cluster.History) (bool, error) {
	if t == 5 {
		return true, p.record("cut half record")
	}
	return false, nil
}

func (p *fakePG) Apply(context.Context, pgctl.Settings) error { return p.record("apply") }

func (p *fakePG) Settle(_ context.Context, s pgctl.SettleSpec, _ func(string)) (cluster.LSN, error) {
	what := "settle"
	for word, on := range map[string]bool{" from zero": s.FromZero, " from async": s.FromAsync, " without barrier": s.NoBarrier} {
		if on {
			what += word // no test wants two
		}
	}
	return 1, p.record(what)
}

func (p *fakePG) Rewind(context.Context, pgctl.Source, pgctl.RewindTarget) error {
	return p.record("rewind")
}

func (p *fakePG) Clone(context.Context, pgctl.Source, cluster.SystemID, func(_, _ int64)) error {
	return p.record("clone")
}

// newTestShell is a shell over a fake Postgres or none, with a state directory.
func newTestShell(t *testing.T, p *fakePG) *shell {
	t.Helper()
	s, err := openStateFiles(t.TempDir(), "kernel")
	if err != nil {
		t.Fatal(err)
	}
	n := &node{log: slog.New(slog.DiscardHandler), files: s}
	if p != nil {
		n.pg, n.server = p, &localServer{n: n, pg: p}
	}
	n.opt.Postgres.DataDir, n.counters = t.TempDir(), api.NewCounters(n.refusedLinks)
	n.loop = agent.NewLoop(agent.LoopOptions{Machine: agent.Options{Self: 1}, Clock: Now, Log: n.log})
	return newShell(n)
}
