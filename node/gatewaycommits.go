// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"

	"github.com/pgquorum/pgquorum/cluster/committrace"
	"github.com/pgquorum/pgquorum/pgctl/replication/xactstatus"
)

// gatewayCommits looks up the commits that earlier primaries have left unanswered. A gateway asks for them after a
// failover, to tell its clients whether they have committed, and the new primary searches its WAL. In async mode no answer
// would be final, because another failover could change it (PROTOCOL 17.8).
type gatewayCommits struct{ n *node }

func (g gatewayCommits) FindsCommits() bool {
	st := g.n.fsm.State()
	return st != nil && !st.Async()
}

func (g gatewayCommits) FindCommits(ctx context.Context, traces []committrace.Trace) ([]committrace.Finding, error) {
	return xactstatus.FindCommits(ctx, g.n.pg.Replication().Ask, g.n.opt.Postgres.DataDir, traces)
}

// Waiters returns the backends to which a gateway passes no cancel request (PROTOCOL 16.26.b).
func (g gatewayCommits) Waiters(ctx context.Context) ([]uint32, error) {
	return g.n.pg.Replication().Waiters(ctx)
}

// RaiseSyncCommit does at once what the next round of maintenance would, because a gateway's client may have stored a
// value of synchronous_commit, and is about to rely on it (PROTOCOL 16.26.c).
func (g gatewayCommits) RaiseSyncCommit(ctx context.Context) error {
	s, st := g.n.server, g.n.fsm.State()
	if s == nil || st == nil || st.Async() || st.Primary() != g.n.opt.Agent.Self {
		return nil
	}
	// The client's statement has succeeded. These two are no reason to tell it otherwise: maintenance repeats them, and
	// gateways check the value of each session anyway.
	_, err := s.commitDefaults.Raise(ctx)
	if err = cmp.Or(err, s.undoOverrides(ctx)); err != nil {
		g.n.log.Debug("could not raise synchronous_commit for a gateway", "err", err)
	}
	_, err = s.subscriptions.RaiseSyncCommit(ctx)
	return err
}
