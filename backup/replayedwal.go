// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// replayedWAL deletes the segments in pg_wal that recovery has passed (PROTOCOL 19.9). Postgres does that at restartpoints, and a
// single-user server makes none.
//
// Recovery asks restore_command for every segment that it opens, even for one that it has had. Only at its end does it read pg_wal
// directly: it copies the segment of the last record, and reads the PREPARE record of each transaction that is still prepared.
// So those stay. An interrupted recovery begins again at the base backup, and fetches the others again.
type replayedWAL struct {
	pgWAL   string
	lineage lineage     // converts between LSNs and segment numbers
	from    cluster.LSN // where recovery begins
	stop    cluster.LSN // the start of the last record to replay; zero: it replays all

	mu       sync.Mutex
	files    map[string]uint64   // those that were put into pg_wal, with their segment numbers
	next     uint64              // the first segment that has not been read
	last     walRange            // the last record that was read, which recovery is sure to reach
	prepared map[uint32]walRange // by XID: the PREPARE records of the transactions that have not ended
	unread   []walRange          // records too long to be read, any of which may be a PREPARE
}

type walRange struct{ start, end cluster.LSN }

func newReplayedWAL(pgWAL string, lin lineage, from, stop cluster.LSN) *replayedWAL {
	return &replayedWAL{
		pgWAL: pgWAL, lineage: lin, from: from, stop: stop,
		files: map[string]uint64{}, next: lin.segmentNo(from), last: walRange{end: from}, prepared: map[uint32]walRange{},
	}
}

// add notes a file of segment n that goes into pg_wal.
func (w *replayedWAL) add(name string, n uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files[name] = n
}

// advance is called before recovery gets the segment at p.Start. It deletes what the earlier segments have made needless, and reads
// this one.
func (w *replayedWAL) advance(p wal.EndParams) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.removePassed(); err != nil {
		return err
	}
	if w.lineage.segmentNo(p.Start) != w.next { // recovery looks ahead for its checkpoint, and back for its last record
		return nil
	}
	w.next++
	return wal.Records(p, w.read)
}

func (w *replayedWAL) read(r wal.Record) (more bool) {
	if w.stop != 0 && r.Start > w.stop {
		return false
	}
	if r.Start < w.from {
		return true
	}
	if skippedRecords := r.Previous >= w.last.end; skippedRecords {
		w.unread = append(w.unread, walRange{w.last.end, r.Start})
	}
	w.last = walRange{r.Start, r.End}
	if xid := r.PreparedXID(); xid != 0 {
		w.prepared[xid] = w.last
	}
	delete(w.prepared, r.FinishedXID())
	return true
}

// finish deletes the segments that have stayed for prepared transactions, so that pg_wal has no holes. It requires a clean
// shutdown, whose checkpoint has moved those to pg_twophase.
func (w *replayedWAL) finish() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.prepared)
	w.unread = nil
	return w.removePassed()
}

func (w *replayedWAL) removePassed() error {
	for name, n := range w.files {
		if w.isNeeded(n) {
			continue
		}
		for _, file := range []string{name, "archive_status/" + name + ".done", "archive_status/" + name + ".ready"} {
			if err := os.Remove(filepath.Join(w.pgWAL, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		delete(w.files, name)
	}
	return nil
}

func (w *replayedWAL) isNeeded(n uint64) bool {
	overlaps := func(r walRange) bool {
		return r.start < w.lineage.segmentStart(n+1) && r.end > w.lineage.segmentStart(n)
	}
	if n >= w.lineage.segmentNo(w.last.start) || slices.ContainsFunc(w.unread, overlaps) {
		return true
	}
	for _, record := range w.prepared {
		if overlaps(record) {
			return true
		}
	}
	return false
}
