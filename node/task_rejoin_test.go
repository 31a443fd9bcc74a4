// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// TestFloorBeforeRejoin: what the node may have acknowledged is on disk before its WAL is replaced (PROTOCOL 8.4).
func TestFloorBeforeRejoin(t *testing.T) {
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

// cloningPG is a node whose clone reports its progress.
type cloningPG struct{ fakePG }

func (p *cloningPG) Clone(_ context.Context, _ pgctl.Source, _ cluster.SystemID, count func(done, total int64)) error {
	count(1<<30, 3<<30)
	return nil
}

func TestCloneShowsBytes(t *testing.T) {
	p := &cloningPG{fakePG{disk: pgctl.Disk{Kind: pgctl.Empty}}}
	s := newTestShell(t, &p.fakePG)
	s.n.server.pg = p
	var notes []string
	_, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskClone}, func(note string) { notes = append(notes, note) })
	if err != nil || !slices.Contains(notes, "copying the data: 1 of 3 GB") {
		t.Errorf("%q, %v", notes, err)
	}
}
