// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"github.com/pgquorum/pgquorum/cluster"
)

// After several failovers, pg_wal may have files of timelines that the cluster went on without. Recovery follows the
// newest timeline that it finds, so this foreign WAL is moved aside before a node follows a primary (PROTOCOL 5.5.f).
// A record that the old primary's crash has cut off at the fork can do harm too: a standby that has read its start
// never asks for that segment on the next timeline, yet acknowledges the commits in it. So it is erased (PROTOCOL
// 5.5.i).

// HighestTimeline is the highest timeline that any file names.
func (p *Postgres) HighestTimeline() (cluster.Timeline, error) { return p.dir.HighestTimeline() }

// OldestWAL is how far behind a standby may be and still follow this node; see datadir.
func (p *Postgres) OldestWAL() (cluster.Position, error) { return p.dir.OldestWAL() }

// MoveForeignWAL moves aside the WAL of all timelines except the given ones; see datadir.
func (p *Postgres) MoveForeignWAL(t cluster.Timeline, h cluster.History) (int, error) {
	return p.dir.MoveForeign(t, h)
}

// HasPartialRecord reports whether the WAL ends with a partial record after a timeline fork; see datadir.
func (p *Postgres) HasPartialRecord(fork cluster.HistoryEntry) (bool, error) {
	return p.dir.HasPartialRecord(fork)
}

// TruncatePartialRecord removes such a record; see datadir.
func (p *Postgres) TruncatePartialRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	return p.dir.ZeroPartialRecord(t, h)
}
