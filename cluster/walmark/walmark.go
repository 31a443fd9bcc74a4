// SPDX-License-Identifier: Apache-2.0

package walmark

import "github.com/pgquorum/pgquorum/cluster"

// After pg_resetwal, deleted WAL files or an older copy of the data, Postgres starts without complaint, but lacks
// commits that its node has acknowledged. Such a node must not win an election by the end of its WAL. So a node keeps a
// Mark outside the data directory, and checks that the WAL still continues it (PROTOCOL 9.18).

// Mark is a position up to which a node's WAL was on disk. It is the end of a record, and may be some seconds old. The
// zero Mark claims nothing.
type Mark struct {
	System   cluster.SystemID `json:"system,string"`
	Position cluster.Position `json:"position"`
}

// Extent is the WAL of a stopped data directory.
type Extent struct {
	System cluster.SystemID
	// End is where PostgreSQL would go on writing.
	End cluster.Position
	// FirstEnd is the end of a record that has no predecessor, or zero if none was found. Only a program that begins a new
	// WAL writes one.
	FirstEnd cluster.LSN
}

// Break is how a WAL fails to continue a Mark.
type Break string

// The breaks.
const (
	None    Break = ""
	Reset   Break = "reset"   // a new WAL begins after the mark
	Shorter Break = "shorter" // the WAL ends before the mark
)

// Check compares the WAL with the mark.
func (m Mark) Check(wal Extent) Break {
	// Whenever a cluster begins a new WAL itself, a server writes to it before it counts. So this needs no mark, which a
	// volume of an older release lacks.
	onlyFirstRecord := wal.FirstEnd != 0 && wal.FirstEnd == wal.End.LSN
	switch {
	case onlyFirstRecord:
		return Reset
	case m.System != wal.System: // an upgrade or a restore has replaced the data
		return None
	case wal.FirstEnd > m.Position.LSN:
		return Reset
	case wal.End.Compare(m.Position) < 0:
		return Shorter
	}
	return None
}
