// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// After a failover, a node may have WAL that the cluster went on without: it has "diverged" at the fork of the
// timelines. The rewind or clone that lets it follow again destroys that WAL, which is the only trace of the
// transactions in it. So the segments are first copied into the state directory, where an operator can read them with
// pg_waldump (PROTOCOL 8.8).

// Limits on the diverged WAL that is saved.
const (
	maxSaved   = 256 << 20 // bytes of one rewind
	maxRewinds = 5         // whose WAL is kept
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
	size, lineage := uint64(c.WALSegmentSize), []cluster.Timeline{c.Timeline()}
	history, _ := wal.ReadHistory(d.WALDir(), c.Timeline()) // without it, only the last timeline is saved
	for _, h := range history {
		if h.Switch > fork {
			lineage = append(lineage, h.Timeline)
		}
	}
	// The fork may be on an earlier timeline. pg_waldump reads only one, so all segments get the names of the last.
	from := map[string]string{} // the name of the copy to that of the original
	for _, n := range names {   // a later timeline comes later, because ReadDir sorts
		t, number, ok := wal.ParseSegment(n.Name(), c.WALSegmentSize)
		start := cluster.LSN(number * size)
		isAfterFork := ok && slices.Contains(lineage, t) && number >= uint64(fork)/size
		if isAfterFork && wal.SegmentInUse(filepath.Join(d.WALDir(), n.Name()), start) {
			from[wal.SegmentName(c.Timeline(), start, c.WALSegmentSize)] = n.Name()
		}
	}
	save := slices.Sorted(maps.Keys(from))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return 0, err
	}
	kept := save[:min(len(save), max(1, maxSaved/int(c.WALSegmentSize)))]
	if s, err := d.Space(); err == nil && s.Known && s.Free < 2*size*uint64(len(kept)) { // the node needs the space more
		return 0, fmt.Errorf("it takes %s, and only %s are free", bytesize.Format(size*uint64(len(kept))), bytesize.Format(s.Free))
	}
	if err := pruneDiverged(filepath.Dir(dir), dir); err != nil {
		return 0, err
	}
	for _, n := range kept {
		if err := durable.Copy(filepath.Join(d.WALDir(), from[n]), filepath.Join(dir, n)); err != nil {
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
