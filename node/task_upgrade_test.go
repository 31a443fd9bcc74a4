// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
)

// replayingPG is a standby that has WAL to replay.
type replayingPG struct{ fakePG }

func (p *replayingPG) ResumeReplay(context.Context) (int, error) { return 0, p.record("resume replay") }
func (p *replayingPG) AwaitReplay(context.Context) error         { return p.record("await replay") }

// TestReceiveUpgradeReplaysFirst: the second node of an upgrade unblocks WAL replay, and stops only after replay has finished
// (PROTOCOL 20.5).
func TestReceiveUpgradeReplaysFirst(t *testing.T) {
	steps := []string{"resume replay", "await replay", "stop"}
	for i, fails := range slices.Backward(steps) {
		p := &replayingPG{fakePG{running: true, fails: fails}}
		s := newTestShell(t, &p.fakePG)
		s.n.server.pg = p
		_, err := s.n.server.upgrade(t.Context(), agent.Task{Kind: agent.TaskUpgrade, Peer: 2}, nil)
		if !errors.Is(err, errFake) || !slices.Equal(p.calls, steps[:i+1]) {
			t.Fatalf("%s fails: it did %q, %v", fails, p.calls, err)
		}
	}
}
