// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

func taskSettings(t agent.Task) pgctl.Settings {
	if t.Standby {
		return pgctl.StandbySettings()
	}
	off := false
	x := pgctl.Settings{SyncNames: t.Settings.Names, SyncK: t.Settings.K, SyncCommit: "on", Awaited: t.Settings.Awaited}
	if t.Settings.Async {
		x.SyncCommit = "local"
	}
	if t.Settings.FastWAL {
		x.WALInitZero = &off
	}
	return x
}

// applySyncSettings changes synchronous replication, and returns the barrier LSN of the change (PROTOCOL 3.3).
func (s *shell) applySyncSettings(ctx context.Context, t agent.Task) (agent.Result, error) {
	if err := s.n.pg.settings.Apply(ctx, taskSettings(t)); err != nil {
		return agent.Result{}, err
	}
	b, err := s.n.pg.settings.Settle(ctx, pgctl.SettleSpec{FromZero: t.FromZero, FromAsync: t.FromAsync, NoBarrier: t.Settings.K == 0 || t.Settings.Async})
	return agent.Result{Barrier: b}, err
}

// setReadOnly makes Postgres refuse or accept new writes, and terminates the sessions that must not continue
// (PROTOCOL 3.6, 12.11).
func (s *shell) setReadOnly(ctx context.Context, t agent.Task) error {
	if err := s.n.pg.settings.RefuseWrites(ctx, t.Refuse); err != nil || t.End == cluster.SessionsNone {
		return err
	}
	ended, err := s.n.pg.settings.TerminateSessions(ctx, t.End, t.Since)
	if ended > 0 {
		s.n.log.Warn("sessions terminated", "count", ended, "that_were", string(t.End))
	}
	return err
}

func (s *shell) probeCommits(ctx context.Context, t agent.Task) (agent.Result, error) {
	forged, err := s.n.pg.settings.ProbeCommits(ctx, t.Settings.K)
	if forged {
		s.n.counters.ForgedAcknowledgement()
	}
	return agent.Result{Forged: forged}, err
}
