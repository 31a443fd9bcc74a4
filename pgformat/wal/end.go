// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// An election makes the node with the most WAL the primary. So a node's position, the timeline and end of its last
// complete record, must be exact: too much could elect a node that lacks acknowledged commits, and too little could
// pass over the one that has them. PostgreSQL reports no such value, so this file walks the records on disk, as
// recovery would. Segments are recycled without being erased, so a record counts only if it links back to the one
// before it.
//
// A chain is the newest timeline with its ancestors, oldest first, and a limit is the index of the newest one to read
// from. errEnd means that no valid record is there.

// ErrStart means that no record of this WAL is known to begin where the walk has to start. The position is unknown
// then. To take the start itself as the position could claim less than the node holds.
var ErrStart = errors.New("no record can be shown to start here")

// ErrInconsistent means that the WAL ends before the data becomes consistent, as after a rewind from a busy source. The
// result still says where it ends. The node can fetch the rest from that source, but it cannot be elected.
var ErrInconsistent = errors.New("the data is not consistent yet")

// EndParams locates the WAL that End reads.
type EndParams struct {
	Dir         string           // pg_wal
	Timeline    cluster.Timeline // the newest timeline that this node may hold
	History     cluster.History  // its ancestry
	SegmentSize uint32           // from pg_control
	SystemID    cluster.SystemID // 0: any
	Start       cluster.LSN      // the replay position, or the redo point of the control file
	StartIn     cluster.Timeline // the timeline of the byte before Start; 0: the one that the history gives
	RedoPoint   bool             // a record is known to start at Start
	Limit       cluster.LSN      // stop here; 0: no limit
}

// EndResult is where the WAL ends.
type EndResult struct {
	cluster.Position
	LastRecord cluster.LSN // where the last record begins; 0: there is none after Start
	Records    int
	// Tablespaces are those that the records create. Replay needs their directories.
	Tablespaces []Tablespace
}

// End reads records from Start on, up to the last complete one, and returns its end as Postgres would count it, with
// its timeline. Each record is read from the newest timeline that has it. So a segment of a new timeline that is not
// filled up to the fork does not hide records of the old one.
func End(p EndParams) (EndResult, error) {
	if p.SegmentSize < minSegment || p.SegmentSize > maxSegment || p.SegmentSize&(p.SegmentSize-1) != 0 {
		return EndResult{}, fmt.Errorf("walk wal: segment size %d", p.SegmentSize)
	}
	w := walker{p: p, r: reader{
		dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(p.SegmentSize), system: p.SystemID, keepRmgr: rmgrTablespace,
	}}
	defer w.r.close()
	c := w.r.chain
	w.current = c.at(p.Start, len(c.timelines))
	if p.StartIn != 0 {
		w.current = c.index(p.StartIn)
		if w.current < 0 {
			return EndResult{}, fmt.Errorf("walk wal from %s: timeline %d is not in the history of %d", p.Start, p.StartIn, p.Timeline)
		}
	}
	return w.run()
}

type walker struct {
	p       EndParams
	r       reader
	current int // timeline of the last record, index in the chain
}

func (w *walker) run() (EndResult, error) {
	res := EndResult{Timeline: w.r.chain.timelines[w.current], LSN: w.p.Start}
	var prev cluster.LSN
	for {
		rec, err := w.next(res.LSN, prev)
		if errors.Is(err, errEnd) || (err == nil && w.p.Limit != 0 && rec.next > w.p.Limit) {
			if res.Records == 0 && w.p.RedoPoint {
				return res, fmt.Errorf("walk wal from redo point %s: %w", w.p.Start, ErrStart)
			}
			return res, nil
		}
		if err != nil {
			return res, fmt.Errorf("walk wal at %s: %w", res.LSN, err)
		}
		if res.Records == 0 && !w.p.RedoPoint {
			ok, err := w.follows(rec)
			if err != nil {
				return res, fmt.Errorf("walk wal from %s: %w", w.p.Start, err)
			}
			if !ok {
				return res, nil
			}
		}
		prev = rec.start
		w.current = rec.timeline
		res.Records++
		res.LastRecord = rec.start
		res.LSN = rec.next
		res.Timeline = w.r.chain.timelines[rec.timeline]
		if rec.tablespace {
			if t, ok := createdTablespace(w.r.head[16], w.r.body); ok {
				res.Tablespaces = append(res.Tablespaces, t)
			}
		}
	}
}

// next reads the record at lsn from the newest timeline that has it and that can follow the last record.
func (w *walker) next(lsn, prev cluster.LSN) (record, error) {
	c := w.r.chain
	top := w.current // WAL that has gone past the fork of its timeline cannot continue on a later one
	if lsn <= c.end(w.current) {
		top = len(c.timelines) - 1
	}
	for limit := top; limit >= w.current; limit-- {
		rec, err := w.r.read(lsn, prev, limit)
		if err == nil {
			return rec, nil
		}
		if !errors.Is(err, errEnd) {
			return record{}, err
		}
	}
	return record{}, errEnd
}

// follows reports whether the first record after an arbitrary start really continues the WAL: the record that it
// links to must end at the start. Otherwise it is left over in a recycled segment, and the WAL ends at the start.
func (w *walker) follows(rec record) (bool, error) {
	for limit := range slices.Backward(w.r.chain.timelines) {
		before, err := w.r.read(rec.prev, 0, limit)
		if err == nil {
			if w.normalize(before.next) == w.normalize(w.p.Start) {
				return true, nil
			}
			continue
		}
		if !errors.Is(err, errEnd) {
			return false, err
		}
	}
	// The link is not confirmed. That disproves the record, unless its predecessor lies in an earlier segment that is
	// gone: then nothing is known. This is possible only if the start is the first record boundary of its segment.
	size := cluster.LSN(w.r.segmentSize)
	segment := w.p.Start - w.p.Start%size
	if rec.prev >= segment {
		return false, nil
	}
	first, err := w.r.firstBoundary(segment, len(w.r.chain.timelines)-1)
	if errors.Is(err, errEnd) || (err == nil && w.normalize(first) != w.normalize(w.p.Start)) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := w.r.open(uint64(rec.prev/size), len(w.r.chain.timelines)-1); errors.Is(err, errEnd) {
		return false, fmt.Errorf("record before it at %s is not on disk: %w", rec.prev, ErrStart)
	}
	return false, nil
}

// normalize maps a page boundary and the first byte after the page header to the same LSN.
func (w *walker) normalize(lsn cluster.LSN) cluster.LSN {
	if lsn%pageSize != 0 {
		return lsn
	}
	if uint64(lsn)%w.r.segmentSize == 0 {
		return lsn + longHeader
	}
	return lsn + shortHeader
}

// EndOfDirectory reads the position of a data directory that no server uses. It starts at the redo point of the
// control file and follows the newest timeline that pg_wal leads to. The caller has synced the files and knows that
// no process of that server is left (5.2.f).
func EndOfDirectory(pgdata string) (EndResult, Control, error) {
	c, err := ReadControl(pgdata)
	if err != nil {
		return EndResult{}, c, err
	}
	if c.WALBlockSize != pageSize {
		return EndResult{}, c, fmt.Errorf("walk wal: block size %d is not supported", c.WALBlockSize)
	}
	dir := filepath.Join(pgdata, "pg_wal")
	newest, err := c.NewestTimeline(dir)
	if err != nil {
		return EndResult{}, c, err
	}
	h, err := c.history(dir, newest)
	if err != nil {
		return EndResult{}, c, err
	}
	res, err := End(EndParams{Dir: dir, Timeline: newest, History: h, SegmentSize: c.WALSegmentSize, SystemID: c.SystemID, Start: c.Redo, RedoPoint: true})
	if err != nil {
		return res, c, err
	}
	if res.LSN <= c.Checkpoint {
		return res, c, fmt.Errorf("walk wal: log ends at %s, before checkpoint %s: %w", res.LSN, c.Checkpoint, ErrStart)
	}
	// A clone that lacked the disk space for all WAL of its base backup has noted in pg_wal how much it needs.
	if needed := max(c.MinRecoveryPoint, neededEnd(dir)); res.LSN < needed {
		return res, c, fmt.Errorf("walk wal: log ends at %s, before the minimum recovery point %s: %w", res.LSN, needed, ErrInconsistent)
	}
	return res, c, nil
}

// history reads the history of a timeline. Whoever resets the WAL may have emptied pg_wal before, and a new WAL
// needs no ancestors.
func (c Control) history(dir string, t cluster.Timeline) (cluster.History, error) {
	h, err := ReadHistory(dir, t)
	// wasReset means that the control file is as pg_resetwal leaves it.
	if errors.Is(err, fs.ErrNotExist) && c.wasReset {
		return nil, nil
	}
	return h, err
}

// NewestTimeline is the newest timeline that pg_wal leads to from the control file's.
func (c Control) NewestTimeline(dir string) (cluster.Timeline, error) {
	return NewestTimeline(dir, c.Timeline(), max(c.MinRecoveryPoint, c.Checkpoint))
}

// NewestTimeline is the newest timeline with a history file in pg_wal that descends from own at or after lsn: the one
// that recovery_target_timeline=latest would follow. It skips timelines of another history, and stubs, which are
// history files that only make a promotion pass over their numbers.
func NewestTimeline(dir string, own cluster.Timeline, lsn cluster.LSN) (cluster.Timeline, error) {
	names, err := readNames(dir)
	if err != nil {
		return 0, err
	}
	best := own
	for _, n := range names {
		f, ok := parseName(n)
		if !ok || !f.history || f.timeline <= best {
			continue
		}
		h, err := ReadHistory(dir, f.timeline)
		if err != nil || IsStub(h) {
			continue
		}
		for _, e := range h {
			if e.Timeline == own && e.Switch >= lsn {
				best = f.timeline
			}
		}
	}
	return best, nil
}
