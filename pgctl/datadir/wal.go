// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// HighestTimeline is the highest timeline that the control file or any file in pg_wal names.
func (d *Dir) HighestTimeline() (cluster.Timeline, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return 0, err
	}
	t, err := wal.HighestTimelineSeen(d.file("pg_wal"))
	return max(t, c.Timeline()), err
}

// OldestWAL is the oldest timeline from which a standby can follow this node, and where the oldest WAL begins that it still has.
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

// MoveForeign moves aside the WAL and histories of all timelines except the given ones, and returns how many files it moved
// (PROTOCOL 5.5.f). A running server may have read one of them already and must then be restarted.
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

// HalfRecord reports whether this node has a partial record after a fork that it would send to its standbys; see
// wal.HasPartialRecord.
func (d *Dir) HalfRecord(fork cluster.HistoryEntry) (bool, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return false, err
	}
	return wal.HalfRecord(d.file("pg_wal"), fork, c.WALSegmentSize)
}

// CutHalfRecord erases such a record before this node follows timeline t (PROTOCOL 5.5.i). A running server must then
// be restarted.
func (d *Dir) CutHalfRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return false, err
	}
	cut, err := wal.CutHalfRecord(d.file("pg_wal"), t, h, c.WALSegmentSize)
	if cut {
		d.opt.Log.Info("the last primary left half a record, which no commit needs: postgres starts without it")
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

// Limits on the diverged WAL that is saved.
const (
	maxSaved   = 256 << 20 // bytes of one rewind
	maxRewinds = 5
)

// Diverged is the directory of the WAL that rewinds and clones have discarded.
func (d *Dir) Diverged() string { return d.stateFile("diverged") }

// DivergedAt is the directory for this node's WAL after a fork.
func (d *Dir) DivergedAt(c wal.Control, fork cluster.LSN) string {
	return filepath.Join(d.Diverged(), fmt.Sprintf("%d-%X", c.Timeline(), uint64(fork)))
}

// SaveDiverged copies the segments that a rewind or clone is about to remove, so that operators can inspect what was
// lost. It returns how many exceeded the limit.
func (d *Dir) SaveDiverged(c wal.Control, fork cluster.LSN) (left int, err error) {
	dir := d.DivergedAt(c, fork)
	defer func() {
		if err != nil { // a partial copy would only take space
			err = errors.Join(fmt.Errorf("save diverged wal: %w", err), os.RemoveAll(dir))
		}
	}()
	names, err := os.ReadDir(d.WALDir())
	if err != nil {
		return 0, err
	}
	size := uint64(c.WALSegmentSize)
	var save []string // in the order of the WAL, because ReadDir sorts
	for _, n := range names {
		t, number, ok := wal.ParseSegment(n.Name(), c.WALSegmentSize)
		if ok && t == c.Timeline() && number >= uint64(fork)/size && wal.Begun(filepath.Join(d.WALDir(), n.Name()), cluster.LSN(number*size)) {
			save = append(save, n.Name())
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return 0, err
	}
	kept := save[:min(len(save), max(1, maxSaved/int(c.WALSegmentSize)))]
	if s, err := d.Space(); err == nil && s.Known && s.Free < 2*size*uint64(len(kept)) { // the node needs the space more
		return 0, fmt.Errorf("it takes %d MB, and only %d MB are free", size*uint64(len(kept))>>20, s.Free>>20)
	}
	if err := pruneDiverged(filepath.Dir(dir), dir); err != nil {
		return 0, err
	}
	for _, n := range kept {
		if err := durable.Copy(filepath.Join(d.WALDir(), n), filepath.Join(dir, n)); err != nil {
			return 0, err
		}
	}
	return len(save) - len(kept), nil
}

// pruneDiverged removes the oldest directories in all, leaving maxRewinds including now.
func pruneDiverged(all, now string) error {
	entries, err := os.ReadDir(all)
	if err != nil {
		return err
	}
	var saved []os.FileInfo
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			return err
		}
		if e.Name() != filepath.Base(now) {
			saved = append(saved, info)
		}
	}
	slices.SortFunc(saved, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, s := range saved[min(len(saved), maxRewinds-1):] {
		if err := os.RemoveAll(filepath.Join(all, s.Name())); err != nil {
			return err
		}
	}
	return nil
}
