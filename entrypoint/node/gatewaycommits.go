// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"

	"github.com/pgquorum/pgquorum/internal/committrace"
	"github.com/pgquorum/pgquorum/internal/xactstatus"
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
