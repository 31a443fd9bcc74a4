// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// While a node is stopped, someone may run pg_resetwal or copy older files back. The end of its WAL then says nothing
// true about the commits that it has. So a node keeps a mark outside the data directory, of how far its WAL has reached
// (PROTOCOL 9.18). This file reads what that is compared with, the extent: where PostgreSQL would go on writing, and
// whether a record has no predecessor, which shows that a new WAL was begun.

// ReadExtent is EndOfDirectory, and also describes the WAL for a comparison with a node's mark. Both results are valid
// with ErrInconsistent too.
func ReadExtent(pgdata string) (EndResult, walmark.Extent, error) {
	end, control, endErr := EndOfDirectory(pgdata)
	if endErr != nil && !errors.Is(endErr, ErrInconsistent) {
		return end, walmark.Extent{}, endErr
	}
	extent, err := extentOf(pgdata, control, end.Position)
	if err != nil {
		return end, extent, err
	}
	return end, extent, endErr
}

func extentOf(pgdata string, c Control, end cluster.Position) (walmark.Extent, error) {
	dir := filepath.Join(pgdata, "pg_wal")
	history, err := c.history(dir, end.Timeline)
	if err != nil {
		return walmark.Extent{}, err
	}
	oldest, err := Oldest(dir, c.WALSegmentSize)
	if err != nil {
		return walmark.Extent{}, err
	}
	r := reader{dir: dir, chain: newChain(end.Timeline, history), segmentSize: uint64(c.WALSegmentSize), system: c.SystemID}
	defer r.close()
	newest := len(r.chain.timelines) - 1
	extent := walmark.Extent{System: c.SystemID, End: end}

	// A new WAL begins with a segment, which is the oldest. If somebody has put older ones back, it is still that of the
	// last checkpoint.
	for _, segment := range []cluster.LSN{oldest, c.Redo - c.Redo%cluster.LSN(c.WALSegmentSize)} {
		first, err := r.read(segment, 0, newest)
		if err != nil && !errors.Is(err, errEnd) {
			return extent, fmt.Errorf("read the wal at %s: %w", segment, err)
		}
		if err == nil && first.prev == 0 {
			extent.FirstEnd = first.next
		}
	}

	// If the control file shows a shutdown, a primary replays nothing, and overwrites whatever follows that checkpoint.
	// Much may follow it if the file is an older one.
	_, err = os.Stat(filepath.Join(pgdata, "standby.signal"))
	isStandby := err == nil
	if isStandby || c.State != StateShutDown {
		return extent, nil
	}
	checkpoint, err := r.read(c.Checkpoint, 0, newest)
	if err != nil {
		return extent, fmt.Errorf("read the checkpoint at %s: %w", c.Checkpoint, err)
	}
	extent.End = cluster.Position{Timeline: c.CheckpointTimeline, LSN: checkpoint.next}
	return extent, nil
}
