// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	infoShutdown = 0x00
	// maxCheckpointRecord includes a page header that the record may span.
	maxCheckpointRecord = 256
)

// EndsWithShutdown reports whether the record that ends at a position is a shutdown checkpoint. Nothing follows that until
// its server starts again.
func EndsWithShutdown(pgdata string, end cluster.Position) (bool, error) {
	c, err := ReadControl(pgdata)
	if err != nil {
		return false, err
	}
	dir := filepath.Join(pgdata, "pg_wal")
	h, err := ReadHistory(dir, end.Timeline)
	if err != nil {
		return false, err
	}
	r := reader{dir: dir, chain: newChain(end.Timeline, h), segmentSize: uint64(c.WALSegmentSize), system: c.SystemID}
	defer r.close()
	for size := cluster.LSN(recordHeader); size <= min(maxCheckpointRecord, end.LSN); size += alignment { // records link backwards only
		if rec, err := r.read(end.LSN-size, 0, len(r.chain.timelines)-1); err == nil && rec.next == end.LSN {
			return r.head[17] == rmgrXLOG && r.head[16]&infoMask == infoShutdown, nil
		}
	}
	return false, nil
}
