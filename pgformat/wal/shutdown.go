// SPDX-License-Identifier: Apache-2.0

package wal

import "github.com/pgquorum/pgquorum/cluster"

// A standby whose WAL ends with a shutdown checkpoint has everything that its primary wrote before it stopped. The
// promotion of a standby cluster uses that as a part of its proof that no commit is lost.

const (
	infoShutdown = 0x00
	// maxCheckpointRecord includes a page header that the record may span.
	maxCheckpointRecord = 256
)

// EndsWithShutdown reports whether the record that ends at a position is a shutdown checkpoint. Nothing follows that until
// its server starts again.
func EndsWithShutdown(pgdata string, end cluster.Position) (bool, error) {
	p, err := paramsOf(pgdata, end.Timeline)
	if err != nil {
		return false, err
	}
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(p.SegmentSize), system: p.SystemID}
	defer r.close()
	// Nothing tells where the last record begins, so every possible length is tried until a valid record ends at end.
	for size := cluster.LSN(recordHeader); size <= min(maxCheckpointRecord, end.LSN); size += alignment {
		if rec, err := r.read(end.LSN-size, 0, len(r.chain.timelines)-1); err == nil && rec.next == end.LSN {
			return r.head[17] == rmgrXLOG && r.head[16]&infoMask == infoShutdown, nil
		}
	}
	return false, nil
}

// IsShutdown reports whether the record is a shutdown checkpoint.
func (r Record) IsShutdown() bool { return r.rmgr == rmgrXLOG && r.info&infoMask == infoShutdown }
