// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"path/filepath"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/node/gauge"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// measure times this node's disk and links. All data nodes do so at once, at the primary's order, so that a slow
// machine can be told from a busy one (PROTOCOL 26.2). On request it also looks for unlogged relations, for which
// a slow primary tries a shutdown.
func (s *localServer) measure(ctx context.Context, t agent.MeasureTask) agent.Result {
	dir := s.n.opt.Postgres.DataDir
	sample := s.gauge.Measure(ctx, gauge.Order{Dir: filepath.Join(dir, "pg_wal"), Disk: t.Disk, Links: t.Links, TryLink: s.n.tr.Load().TryLink})
	s.n.log.Debug("measured the disk and the links", "sample", sample)
	return agent.Result{Speed: sample, Unlogged: t.Unlogged && pages.MayHaveUnlogged(dir)}
}
