// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"

	"github.com/pgquorum/pgquorum/agent"
)

// Before an election can compare the nodes' WAL, that must stop growing. A standby is fenced: it is cut off from its
// upstream, and its WAL receiver is terminated, so it acknowledges no further commit of the old epoch (the term of one
// primary). A primary is killed instead, with all its processes, because backends can outlive a postmaster and still
// commit.

// fence stops Postgres from helping the old epoch, and returns its final WAL position (PROTOCOL 1.9).
func (s *localServer) fence(ctx context.Context) (agent.Result, error) {
	f, err := s.pg.Fence(ctx)
	return agent.Result{
		Known: f.Known, Position: f.Position, HighestTL: f.Highest, Backlog: f.Backlog,
		History: s.timelineHistory(f.Position.Timeline),
	}, err
}

// kill kills Postgres at once, and returns when all its processes are gone (PROTOCOL 4.5.b).
func (s *localServer) kill(ctx context.Context, t agent.Task) error {
	if err := s.pg.Kill(); err != nil {
		return err
	}
	// After SIGKILL no process runs any more, so the agent hears of it without waiting for their exits.
	s.n.loop.Post(agent.Killed{ID: t.ID})
	return s.pg.Gone(ctx)
}
