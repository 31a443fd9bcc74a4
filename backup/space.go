// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"

	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A restore should be refused beforehand rather than fill a disk. Besides the base backup, it needs room for the WAL
// that is on disk at one time, which is bounded because replayed segments are deleted, and for what that WAL adds to
// the tables. The latter is measured from the file sizes in the backup manifest and the blocks that the records touch.

const (
	// heldSegments are on disk during a replay: the one that recovery reads, the one before it, and those that are fetched ahead.
	// Recovery first reads the base backup's checkpoint, which may lie further on, and has segments fetched ahead of it too.
	heldSegments = 1 + 2*(1+prefetchSegments)
	// finalSegments are added at its end, for the new timeline.
	finalSegments = 2
)

// walSpace is the disk space that WAL takes during the recovery, however much is replayed.
func (p *RestorePlan) walSpace() int64 {
	archived := p.lineage.segmentNo(max(p.end, p.Base.Start.LSN)) - p.lineage.segmentNo(p.Base.Start.LSN)
	return int64((min(archived, heldSegments) + finalSegments) * p.lineage.segmentSize)
}

// growthAfter returns the measure for the WAL that follows a base backup. Without a readable manifest it returns nil, and leaves
// the error to the restore.
func (repo *Repository) growthAfter(ctx context.Context, b BaseBackup) *wal.Growth {
	manifest, err := repo.openCompressed(ctx, repo.baseKey(b.ID, manifestFile))
	if err != nil {
		return nil
	}
	defer manifest.Close()
	var growth wal.Growth
	for file, err := range manifestEntries(manifest) {
		if err != nil {
			return nil
		}
		growth.AddFile(file.Path, file.Size)
	}
	return &growth
}
