// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// An election assigns each new primary its timeline, and compares the nodes by their "position", the end of their WAL
// on disk. Postgres, however, follows whatever it finds in pg_wal. These methods read that directory, and put it in
// order before a node follows a timeline or is promoted. Package wal does the work; they add the paths and what the
// control file says.
//
// WAL is "foreign" if its timeline is no part of the cluster's history, as after a promotion by hand. A "stub" is a
// history file for a timeline number that was skipped: recovery counts upward, and would stop at the first missing
// file.

// HighestTimeline is the highest timeline that the control file or any file in pg_wal names.
func (d *Dir) HighestTimeline() (cluster.Timeline, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return 0, err
	}
	t, err := wal.HighestTimelineSeen(d.file("pg_wal"))
	return max(t, c.Timeline()), err
}

// OldestWAL is the oldest timeline from which a standby can follow this node, and where the oldest WAL begins that it
// still has.
func (d *Dir) OldestWAL() (cluster.Position, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return cluster.Position{}, err
	}
	at, err := wal.Oldest(d.file("pg_wal"), c.WALSegmentSize)
	return cluster.Position{Timeline: wal.OldestTimeline(d.file("pg_wal"), c.Timeline()), LSN: at}, err
}

// SyncWAL fsyncs the WAL that a killed server may have left in the page cache. A position must count only durable
// bytes.
func (d *Dir) SyncWAL() error {
	dir := d.WALDir()
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("sync wal: %w", err)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		if err := durable.SyncDir(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return durable.SyncDir(dir)
}

// MoveForeign moves aside the WAL and histories of all timelines except the given ones, and returns how many files it
// moved (PROTOCOL 5.5.f). A running server may have read one of them already and must then be restarted.
func (d *Dir) MoveForeign(t cluster.Timeline, h cluster.History) (int, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return 0, err
	}
	moved, err := wal.MoveForeignAside(d.file("pg_wal"), d.stateFile("foreign"), t, h, c.WALSegmentSize)
	if len(moved) > 0 {
		d.opt.Log.Warn("foreign wal moved aside", "count", len(moved), "path", d.stateFile("foreign"), "timeline", uint32(t))
	}
	return len(moved), err
}

// HasPartialRecord reports whether this node has a partial record after a fork that it would send to its standbys; see
// wal.HasPartialRecord.
func (d *Dir) HasPartialRecord(fork cluster.HistoryEntry) (bool, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return false, err
	}
	return wal.HasPartialRecord(d.file("pg_wal"), fork, c.WALSegmentSize)
}

// ZeroPartialRecord erases such a record before this node follows timeline t (PROTOCOL 5.5.i). A running server must
// then be restarted.
func (d *Dir) ZeroPartialRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return false, err
	}
	cut, err := wal.ZeroPartialRecord(d.file("pg_wal"), t, h, c.WALSegmentSize)
	if cut {
		d.opt.Log.Info("the last primary left a partial wal record, which no commit needs: postgres starts without it")
	}
	return cut, err
}

// SetStubs writes the stub history files that make recovery follow the timeline on which the position was read.
func (d *Dir) SetStubs() error {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return err
	}
	dir := d.file("pg_wal")
	newest, err := c.NewestTimeline(dir)
	if err != nil {
		return err
	}
	return wal.SetStubs(dir, c.Timeline(), newest)
}
