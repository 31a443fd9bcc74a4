// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package datadir

import (
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Deprecated: Use [Dir.RestoreHeldWAL].
func (d *Dir) CompleteWAL(c wal.Control) error { return d.RestoreHeldWAL(c) }

// Deprecated: Use [Dir.ZeroPartialRecord].
func (d *Dir) CutHalfRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	return d.ZeroPartialRecord(t, h)
}

// Deprecated: Use [Dir.DropAlternate].
func (d *Dir) DropOther() error { return d.DropAlternate() }

// Deprecated: Use [Dir.UnusedSiblingPath].
func (d *Dir) FreeName(kind string) string { return d.UnusedSiblingPath(kind) }

// Deprecated: Use [Dir.HasPartialRecord].
func (d *Dir) HalfRecord(fork cluster.HistoryEntry) (bool, error) { return d.HasPartialRecord(fork) }

// Deprecated: Use [Dir.PruneReplaced].
func (d *Dir) MakeRoom() error { return d.PruneReplaced() }

// Deprecated: Use [Dir.Alternate].
func (d *Dir) Other() (Alternate, error) { return d.Alternate() }

// Deprecated: Use [Dir.SetAlternate].
func (d *Dir) SetOther(o Alternate) error { return d.SetAlternate(o) }

// Deprecated: Use [Alternate].
type Other = Alternate

// Deprecated: Use [PostmasterReady].
func Postmaster(dataDir string, pid int) (string, int, bool) { return PostmasterReady(dataDir, pid) }
