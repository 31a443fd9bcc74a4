// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// PostgreSQL begins a timeline only at the end of a recovery, and every recovery empties the unlogged tables. A primary that
// was shut down cleanly has nothing to recover, so this file begins its timeline without a server. A point-in-time recovery
// ends with a shutdown checkpoint that names the old timeline and the new one, as the first record of the new one. Here the
// last shutdown checkpoint becomes that record, in a copy of its segment. No record is added or moved.

const (
	// checkpointTimelines is the offset of ThisTimeLineID in a checkpoint. PrevTimeLineID follows it.
	checkpointTimelines = 8
	// controlCheckpoint is the offset of the copy of the last checkpoint in pg_control.
	controlCheckpoint = 40
)

// BranchPoint returns where Branch would leave the present timeline. ok is false unless the data is that of a primary which
// was shut down cleanly, and whose WAL can be read and ends there.
func BranchPoint(pgdata string) (at cluster.Position, ok bool) {
	if c, err := ReadControl(pgdata); err != nil || c.State != StateShutDown || c.wasReset { // after a crash, the WAL is long
		return at, false
	}
	end, c, err := EndOfDirectory(pgdata)
	if err != nil {
		return at, false
	}
	r, checkpoint, err := readShutdown(pgdata, c)
	if err != nil {
		return at, false
	}
	r.close()
	endsThere := end.Position == cluster.Position{Timeline: c.CheckpointTimeline, LSN: checkpoint.next}
	return cluster.Position{Timeline: c.CheckpointTimeline, LSN: c.Checkpoint}, endsThere
}

// Branch puts data that has a BranchPoint on a new timeline. No server may run on it. The control file changes last, so
// the call can be repeated after an interruption.
func Branch(pgdata string, next cluster.Timeline) error {
	if err := branch(pgdata, next); err != nil {
		return fmt.Errorf("begin timeline %d: %w", next, err)
	}
	return nil
}

func branch(pgdata string, next cluster.Timeline) error {
	c, err := ReadControl(pgdata)
	if err != nil || c.CheckpointTimeline == next {
		return err
	}
	r, checkpoint, err := readShutdown(pgdata, c)
	if err != nil {
		return err
	}
	defer r.close()
	own, le := c.CheckpointTimeline, binary.LittleEndian
	timelines := le.AppendUint32(le.AppendUint32(nil, uint32(next)), uint32(own))
	copy(mainData(r.body)[checkpointTimelines:], timelines)
	le.PutUint32(r.head[recordHeaderCRC:], crc32.Update(crc32.Checksum(r.body, castagnoli), castagnoli, r.head[:recordHeaderCRC]))
	if err := r.copySegments(own, next, checkpoint); err != nil {
		return err
	}
	history, err := ReadHistory(r.dir, own)
	if err != nil {
		return err
	}
	history = append(history, cluster.HistoryEntry{Timeline: own, Switch: c.Checkpoint})
	if err := durable.WriteFile(filepath.Join(r.dir, HistoryName(next)), FormatHistory(history, "no recovery target specified")); err != nil {
		return err
	}
	if err := WriteStubs(r.dir, own, next); err != nil {
		return err
	}
	return editControl(pgdata, func(b []byte, _ pgmajors.ControlLayout) { copy(b[controlCheckpoint+checkpointTimelines:], timelines) })
}

// readShutdown reads the shutdown checkpoint that the control file names. The reader holds its bytes, and must be closed.
func readShutdown(pgdata string, c Control) (*reader, record, error) {
	if c.State != StateShutDown {
		return nil, record{}, fmt.Errorf("the control file says %q", c.State)
	}
	dir := filepath.Join(pgdata, "pg_wal")
	history, err := ReadHistory(dir, c.CheckpointTimeline)
	if err != nil {
		return nil, record{}, err
	}
	r := &reader{dir: dir, chain: newChain(c.CheckpointTimeline, history), segmentSize: uint64(c.WALSegmentSize), system: c.SystemID, keepRmgr: rmgrXLOG}
	checkpoint, err := r.read(c.Checkpoint, 0, len(history))
	if err == nil && (r.head[17] != rmgrXLOG || r.head[16]&infoMask != infoShutdown) {
		err = errors.New("it is another record")
	}
	if err != nil {
		r.close()
		return nil, record{}, fmt.Errorf("read the shutdown checkpoint at %s: %w", c.Checkpoint, err)
	}
	return r, checkpoint, nil
}

// copySegments copies the one or two segments with the record just read to another timeline, with the record as r has it now.
func (r *reader) copySegments(from, to cluster.Timeline, rec record) error {
	size, content := cluster.LSN(r.segmentSize), append(r.head[:], r.body...)
	for start := rec.start - rec.start%size; start < rec.next; start += size {
		segment, err := os.ReadFile(filepath.Join(r.dir, SegmentName(from, start, uint32(size))))
		if err != nil {
			return err
		}
		for i, b := range content {
			if at := recordByteLSN(rec.start, i, size); at-at%size == start {
				segment[at%size] = b
			}
		}
		if err := durable.WriteFile(filepath.Join(r.dir, SegmentName(to, start, uint32(size))), segment); err != nil {
			return err
		}
	}
	return nil
}
