// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// inventory is what a repository offers for a restore.
type inventory struct {
	lineage  lineage      // of the latest timeline
	bases    []BaseBackup // the base backups in that lineage
	names    []string     // complete segments and history files
	partials []string     // partial segments
	last     time.Time    // when the last segment was written
}

func (repo *Repository) loadInventory(ctx context.Context) (s inventory, err error) {
	bases, err := repo.BaseBackups(ctx)
	if err != nil {
		return s, err
	}
	// A cluster may be archiving. It uploads a partial segment after all earlier ones, so listing in this order shows
	// no false gap.
	var part time.Time
	if s.partials, part, err = repo.listFolder(ctx, "part"); err != nil {
		return s, err
	}
	if s.names, s.last, err = repo.listFolder(ctx, "wal"); err != nil {
		return s, err
	}
	if part.After(s.last) {
		s.last = part
	}
	if s.lineage, err = repo.latestLineage(ctx, s.names); err != nil {
		return s, err
	}
	s.bases = s.lineage.filterBases(bases)
	return s, nil
}

// end returns the end of the last segment, which may be partial.
func (s inventory) end() cluster.LSN { return s.lineage.endOf(slices.Concat(s.names, s.partials)) }

// firstMissing returns the first segment after the newest base backup that is missing although a later one exists, or
// "". Postgres would take it for the end of the WAL.
func (s inventory) firstMissing() string {
	if len(s.bases) == 0 {
		return ""
	}
	end := s.lineage.segmentNo(s.end())
	// The last segment may be partial.
	at := firstGap(s.names, s.lineage, s.bases[len(s.bases)-1].Start.LSN, s.lineage.segmentStart(max(end, 1)-1))
	if at == 0 {
		return ""
	}
	return s.lineage.segmentName(s.lineage.segmentNo(at))
}

// firstGap returns the start of the first missing segment between from and to, or zero.
func firstGap(names []string, lin lineage, from, to cluster.LSN) cluster.LSN {
	have := map[string]bool{}
	for _, n := range names {
		have[n] = true
	}
	for n := lin.segmentNo(from); n < lin.segmentNo(to); n++ {
		if !have[lin.segmentName(n)] {
			return lin.segmentStart(n)
		}
	}
	return 0
}

// recoverableSince returns the start of the unbroken window for point-in-time recovery.
func recoverableSince(names []string, lin lineage, bases []BaseBackup, end cluster.LSN) time.Time {
	first := len(bases) - 1
	for ; first > 0 && firstGap(names, lin, bases[first-1].Start.LSN, end) == 0; first-- {
	}
	return bases[first].Ended
}
