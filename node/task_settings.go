// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// The tasks by which the node's agent controls how a running primary commits: which standbys a commit waits for, and
// whether writes are accepted at all.

// taskSettings translates the agent's settings into those of Postgres. A commit waits for K of the standbys in Names,
// unless Async is set.
func taskSettings(t agent.Task) pgctl.Settings {
	if t.Standby { // no promotion follows
		return pgctl.StandbySettings()
	}
	off := false
	x := pgctl.Settings{SyncNames: t.Settings.Names, SyncK: t.Settings.K, SyncCommit: "on", Awaited: t.Settings.Awaited}
	if t.Settings.Async {
		x.SyncCommit = "local"
	}
	if t.Settings.FastWAL { // saves time on the first segment of a timeline
		x.WALInitZero = &off
	}
	return x
}

// applySyncSettings changes synchronous replication, and waits until that is in force. It returns the barrier: an LSN
// that enough of the listed standbys must have flushed before the cluster may rely on them for the earlier commits
// (PROTOCOL 3.3).
func (s *localServer) applySyncSettings(ctx context.Context, t agent.Task, show func(string)) (agent.Result, error) {
	if err := s.pg.Apply(ctx, taskSettings(t)); err != nil {
		return agent.Result{}, err
	}
	// FromZero says that commits have waited for no standby so far, and FromAsync that sessions may still run in async
	// mode.
	b, err := s.pg.Settle(ctx, pgctl.SettleSpec{FromZero: t.FromZero, FromAsync: t.FromAsync, NoBarrier: t.Settings.K == 0 || t.Settings.Async}, show)
	return agent.Result{Barrier: b}, err
}

// setReadOnly makes Postgres refuse or accept new writes, and terminates the sessions that must not continue
// (PROTOCOL 3.6, 12.11).
func (s *localServer) setReadOnly(ctx context.Context, t agent.Task) error {
	if err := s.pg.RefuseWrites(ctx, t.Refuse); err != nil || t.End == cluster.SessionsNone {
		return err
	}
	ended, err := s.pg.TerminateSessions(ctx, t.End, t.Since)
	if ended > 0 {
		s.n.log.Warn("sessions terminated", "count", ended, "that_were", string(t.End))
	}
	return err
}

// probeCommits checks that commits really wait for standbys (PROTOCOL 3.8). If they do not, something has forged a
// standby's acknowledgement.
func (s *localServer) probeCommits(ctx context.Context, t agent.Task) (agent.Result, error) {
	forged, err := s.pg.ProbeCommits(ctx, t.Settings.K)
	if forged {
		s.n.counters.ForgedAcknowledgement()
	}
	return agent.Result{Forged: forged}, err
}
