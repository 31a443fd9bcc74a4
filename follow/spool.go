// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A delayed standby cluster gives an operator time to save data from a mistake such as DROP TABLE.
// recovery_min_apply_delay is not enough for that: it holds back only the commit, and the lock on the table would be
// replayed at once.
//
// So Postgres gets no upstream. WAL arrives in the spool, a directory of segment files, and marks record when each part
// has arrived. Once a part is as old as the delay, it is released: moved or copied into pg_wal, where recovery finds
// it.
//
// A lineage is a timeline with its history, and a fork is the LSN at which the source's has left an earlier one.

const (
	// spoolDir is in pg_wal, where Postgres ignores it, so that it is on the same disk and goes with its data.
	spoolDir  = "pgquorum_delayed"
	spoolFile = "spool.json"
	// marksPerDelay bounds that file. WAL is late by at most this part of the delay.
	marksPerDelay = 200
)

// mark says that the WAL up to End had arrived by a time.
type mark struct {
	At  time.Time   `json:"at"`
	End cluster.LSN `json:"end"`
}

// spoolState is the content of spoolFile. The WAL that it names is durable.
type spoolState struct {
	Timeline cluster.Timeline `json:"timeline"` // the source's
	History  cluster.History  `json:"history"`
	Start    cluster.LSN      `json:"start"` // pg_wal has the segments before it
	End      cluster.LSN      `json:"end"`
	Marks    []mark           `json:"marks"` // oldest first
}

// due returns how far the WAL had arrived by a time.
func (s spoolState) due(by time.Time) (end cluster.LSN) {
	for _, m := range s.Marks {
		if !m.At.After(by) {
			end = max(end, m.End)
		}
	}
	return min(end, s.End)
}

// arrived adds WAL. Marks in the same fraction of the delay merge into the later one, so no WAL is released early. Of
// the marks that are due, only the last one is kept.
func (s spoolState) arrived(end cluster.LSN, now time.Time, delay time.Duration) spoolState {
	s.End, s.Marks = end, slices.Clone(s.Marks)
	if n := len(s.Marks); n > 0 && s.Marks[n-1].At.Truncate(delay/marksPerDelay).Equal(now.Truncate(delay/marksPerDelay)) {
		end, s.Marks = max(end, s.Marks[n-1].End), s.Marks[:n-1]
	}
	s.Marks = append(s.Marks, mark{now, end})
	for len(s.Marks) > 1 && !s.Marks[1].At.After(now.Add(-delay)) {
		s.Marks = s.Marks[1:]
	}
	return s
}

// position is where the WAL ends, with the history of that timeline.
func (s spoolState) position() (cluster.Position, cluster.History) {
	t, history := s.lineageAt(s.End - 1)
	return cluster.Position{Timeline: t, LSN: s.End}, history
}

func (s spoolState) lineageAt(at cluster.LSN) (cluster.Timeline, cluster.History) {
	for i, h := range s.History {
		if at < h.Switch {
			return h.Timeline, s.History[:i]
		}
	}
	return s.Timeline, s.History
}

// following takes the source's lineage. The segment of a fork gets another name, so it has to arrive again.
func (s spoolState) following(t cluster.Timeline, history cluster.History, size cluster.LSN) spoolState {
	fork := forkOf(s.Timeline, s.History, t, history)
	s.Timeline, s.History, s.Marks = t, history, slices.Clone(s.Marks)
	s.End = min(s.End, fork-fork%size)
	s.Start = min(s.Start, s.End)
	for i := range s.Marks {
		s.Marks[i].End = min(s.Marks[i].End, fork)
	}
	return s
}

// spool holds WAL back from Postgres until it is as old as the delay (PROTOCOL 23.11).
type spool struct {
	dir   string
	size  cluster.LSN // of a segment
	delay time.Duration

	mu       sync.Mutex
	state    spoolState
	released cluster.LSN // by this process
}

// openSpool returns a spool whose End is zero if there is none yet.
func openSpool(dataDir string, segmentSize uint32, delay time.Duration) (*spool, error) {
	s := &spool{dir: filepath.Join(dataDir, "pg_wal", spoolDir), size: cluster.LSN(segmentSize), delay: delay}
	text, err := os.ReadFile(filepath.Join(s.dir, spoolFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err = cmp.Or(err, json.Unmarshal(text, &s.state)); err != nil {
		return nil, fmt.Errorf("read the delayed WAL in %s: %w. pgquorum reinit replaces it", s.dir, err)
	}
	return s, nil
}

func (s *spool) snapshot() spoolState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

func (s *spool) update(change func(spoolState) spoolState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := change(s.state)
	text, err := json.Marshal(next)
	if err == nil {
		err = durable.WriteFile(filepath.Join(s.dir, spoolFile), text)
	}
	if err == nil {
		s.state, s.released = next, min(s.released, next.End)
	}
	return err
}

// begin creates the spool, for WAL from the segment in which pg_wal ends.
func (s *spool) begin(end cluster.LSN, a answer) error {
	if err := cmp.Or(os.RemoveAll(s.dir), durable.Mkdir(s.dir, 0o700)); err != nil {
		return err
	}
	start := end - end%s.size
	return s.update(func(spoolState) spoolState {
		return spoolState{Timeline: a.End.Timeline, History: a.History, Start: start, End: start}
	})
}

// follow takes the source's present timeline. It is called while nothing is being received.
func (s *spool) follow(t cluster.Timeline, history cluster.History) error {
	if s.snapshot().Timeline == t {
		return nil
	}
	return s.update(func(old spoolState) spoolState { return old.following(t, history, s.size) })
}

// advance records that the segments are durable up to a position.
func (s *spool) advance(end cluster.LSN) error {
	if end <= s.snapshot().End {
		return nil
	}
	return s.update(func(old spoolState) spoolState { return old.arrived(end, time.Now(), s.delay) })
}

// segmentLineage is the timeline that names the segment of a position.
func (s *spool) segmentLineage(state spoolState, at cluster.LSN) (cluster.Timeline, cluster.History) {
	return state.lineageAt(at - at%s.size + s.size - 1)
}

// release gives Postgres the WAL up to a position, if it has arrived. It can be repeated after a kill.
func (s *spool) release(limit cluster.LSN) error {
	state, to := s.snapshot(), filepath.Dir(s.dir)
	s.mu.Lock()
	at := max(s.released, state.Start)
	s.mu.Unlock()
	if limit = min(limit, state.End); at >= limit {
		return nil
	}
	for at < limit {
		t, _ := s.segmentLineage(state, at)
		end := min(limit, at-at%s.size+s.size)
		if err := s.releasePart(wal.SegmentName(t, at, uint32(s.size)), at, end); err != nil {
			return err
		}
		at = end
	}
	t, history := s.segmentLineage(state, limit-1)
	if err := cmp.Or(durable.SyncDir(to), wal.WriteLineage(to, t, history)); err != nil {
		return err
	}
	if err := s.update(func(old spoolState) spoolState { old.Start, s.released = limit-limit%s.size, limit; return old }); err != nil {
		return err
	}
	return s.sweep(limit)
}

// releasePart moves a complete segment, and copies a part in place. Postgres takes a torn record for the end, and tries again.
func (s *spool) releasePart(name string, from, to cluster.LSN) error {
	source, target := filepath.Join(s.dir, name), filepath.Join(filepath.Dir(s.dir), name)
	in, err := os.Open(source)
	if errors.Is(err, fs.ErrNotExist) { // moved before a kill
		return nil
	} else if err != nil {
		return err
	}
	defer in.Close()
	if to%s.size == 0 {
		return os.Rename(source, target)
	}
	flags := os.O_CREATE | os.O_WRONLY
	if start := from - from%s.size; !wal.SegmentInUse(target, start) { // it may be a recycled one
		from, flags = start, flags|os.O_TRUNC
	}
	out, err := os.OpenFile(target, flags, 0o600)
	if err != nil {
		return err
	}
	offset := int64(from % s.size)
	if err = out.Truncate(int64(s.size)); err == nil {
		_, err = io.Copy(io.NewOffsetWriter(out, offset), io.NewSectionReader(in, offset, int64(to-from)))
	}
	return errors.Join(err, out.Sync(), out.Close())
}

// sweep deletes the segments of abandoned timelines once they are due.
func (s *spool) sweep(limit cluster.LSN) error {
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		if _, number, ok := wal.ParseSegment(e.Name(), uint32(s.size)); ok && number < uint64(limit/s.size) {
			err = errors.Join(err, os.Remove(filepath.Join(s.dir, e.Name())))
		}
	}
	return err
}

// drain releases everything, and deletes the spool.
func (s *spool) drain() error {
	if err := s.release(math.MaxUint64); err != nil {
		return err
	}
	return os.RemoveAll(s.dir)
}

// lastRecord returns where the last complete record ends, or zero, and whether it is a shutdown checkpoint.
func (s *spool) lastRecord() (end cluster.Position, shutdown bool, err error) {
	state := s.snapshot()
	p := wal.EndParams{Dir: s.dir, Timeline: state.Timeline, History: state.History, SegmentSize: uint32(s.size)}
	for next := state.End - state.End%s.size + s.size; next > state.Start && end.LSN == 0 && err == nil; next -= s.size {
		p.Start = next - s.size
		err = wal.Records(p, func(r wal.Record) bool {
			if r.Start < state.End {
				end.Timeline, _ = state.lineageAt(r.Start)
				end.LSN, shutdown = r.End, r.IsShutdown()
			}
			return true
		})
	}
	return end, shutdown, err
}
