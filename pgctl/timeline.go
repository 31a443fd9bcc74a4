// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"github.com/pgquorum/pgquorum/cluster"
)

// HighestTimeline is the highest timeline that any file names.
func (p *Postgres) HighestTimeline() (cluster.Timeline, error) { return p.dir.HighestTimeline() }

// OldestWAL is how far behind a standby may be and still follow this node; see datadir.
func (p *Postgres) OldestWAL() (cluster.Position, error) { return p.dir.OldestWAL() }

// MoveForeign moves aside the WAL of all timelines except the given ones; see datadir.
func (p *Postgres) MoveForeign(t cluster.Timeline, h cluster.History) (int, error) {
	return p.dir.MoveForeign(t, h)
}

// HalfRecord reports whether the WAL ends with a partial record after a timeline fork; see datadir.
func (p *Postgres) HalfRecord(fork cluster.HistoryEntry) (bool, error) { return p.dir.HalfRecord(fork) }

// CutHalfRecord removes such a record; see datadir.
func (p *Postgres) CutHalfRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	return p.dir.CutHalfRecord(t, h)
}
