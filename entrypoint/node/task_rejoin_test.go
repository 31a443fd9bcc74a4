// SPDX-License-Identifier: Apache-2.0

package node

import (
	"path/filepath"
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
