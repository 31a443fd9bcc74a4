// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"

	"github.com/pgquorum/pgquorum/agent"
)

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
	s.n.loop.Post(agent.Killed{ID: t.ID})
	return s.pg.Gone(ctx)
}
