// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// TestNoPositionOfFilesInUse: the end of WAL is not read from files while Postgres lives (PROTOCOL 5.2.f).
func TestNoPositionOfFilesInUse(t *testing.T) {
	p := &fakePG{disk: pgctl.Disk{Kind: pgctl.Present}, running: true}
	s := newTestShell(t, p)
	if r, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskInspect}, nil); err != nil || r.Known || slices.Contains(p.calls, "position") {
		t.Errorf("it runs: %+v, %v, did %q", r, err, p.calls)
	}
	p.running = false
	if r, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskInspect}, nil); err != nil || !r.Known {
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

// TestPositionAfterTheOrphans: a WAL receiver outlives its postmaster for a moment, and what it acknowledges then
// counts too. A process that stays may be somebody's shell, and is not waited for (PROTOCOL 5.2.f).
func TestPositionAfterTheOrphans(t *testing.T) {
	for lives, want := range map[time.Duration]cluster.LSN{200 * time.Millisecond: 0x2000, time.Minute: 0x1000} {
		p := &orphanedReceiverPG{disk: pgctl.Disk{Kind: pgctl.Present}}
		s := newTestShell(t, &p.fakePG)
		s.n.server.pg = p
		synctest.Test(t, func(t *testing.T) {
			p.ends = time.Now().Add(lives)
			if r, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskInspect}, nil); err != nil || !r.Known || r.Position.LSN != want {
				t.Errorf("a process is left for %s: the WAL ends at %s, not %s: %v", lives, r.Position.LSN, want, err)
			}
		})
	}
}
