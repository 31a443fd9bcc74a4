// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// What a repository, a cluster's folder in the bucket, can restore is derived from one listing of it: any object may
// have vanished, so no record of what was stored is trusted. Only what lies in the lineage counts, which is the latest
// timeline with its ancestors. A complete segment is one object. A partial one, which was still being written, is
// stored in pieces, each a range of its bytes.

// inventory is what a repository offers for a restore.
type inventory struct {
	listing
	lineage  lineage      // of the latest timeline whose history is known
	bases    []BaseBackup // the base backups in that lineage that have all their files
	names    []string     // complete segments and history files
	partials []string     // partial segments
	last     time.Time    // when the last segment was written

	lostHistory string // the name of a later timeline's history file, which is missing
	lostFile    string // the key of an object that the newest base backup has lost
}

func (repo *Repository) loadInventory(ctx context.Context) (inventory, error) {
	l, err := repo.list(ctx, nil)
	if err != nil {
		return inventory{}, err
	}
	bases, err := l.baseBackups(ctx)
	if err != nil {
		return inventory{}, err
	}
	names, _ := walNames(l.folder("wal"))
	lin, err := repo.latestLineage(ctx, names, bases...)
	return l.inventory(lin, bases), err
}

func (l listing) inventory(lin lineage, bases []BaseBackup) inventory {
	s := inventory{listing: l, lineage: lin}
	var part time.Time
	s.partials, part = walNames(l.folder("part"))
	s.names, s.last = walNames(l.folder("wal"))
	s.last = later(s.last, part)
	if top := max(wal.HighestTimeline(s.names), wal.HighestTimeline(s.partials)); top > lin.Timeline {
		s.lostHistory = wal.HistoryName(top)
	}
	for _, b := range lin.filterBases(bases) { // oldest first, so lostFile ends as that of the newest
		s.lostFile = l.missingFile(b)
		if s.lostFile == "" {
			s.bases = append(s.bases, b)
		}
	}
	return s
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// end returns the end of the last segment, which may be partial.
func (s inventory) end() cluster.LSN { return s.lineage.endOf(slices.Concat(s.names, s.partials)) }

// storedEnd is end, but exact where pieces tell it.
func (s inventory) storedEnd() cluster.LSN {
	end := s.end()
	if end == 0 {
		return 0
	}
	n, used := s.lineage.segmentNo(end-1), int64(0)
	for _, p := range s.piecesOf(s.lineage.segmentName(n)) {
		used = max(used, min(p.to, int64(s.lineage.segmentSize)))
	}
	return s.lineage.segmentStart(n) + cluster.LSN(used)
}

// firstMissing returns the first WAL file after the newest base backup that is known to have existed, and is missing, or
// "". Postgres would take it for the end of the WAL.
func (s inventory) firstMissing() string {
	if len(s.bases) == 0 {
		return s.lostHistory
	}
	b := s.bases[len(s.bases)-1]
	return cmp.Or(s.lostHistory, s.missingBetween(b.Start.LSN, max(b.End.LSN, s.storedEnd())))
}

// missingObject returns the key of an object without which the end of the archive cannot be restored, or "".
func (s inventory) missingObject() string {
	if name := s.firstMissing(); name != "" {
		return s.missingKey(name)
	}
	if len(s.bases) == 0 {
		return s.lostFile
	}
	return ""
}

// missingBetween returns the name of the first segment that a range of WAL lacks, or "". The last one may be partial.
func (s inventory) missingBetween(from, to cluster.LSN) string {
	if to <= from {
		return ""
	}
	if at := firstGap(s.names, s.lineage, from, to-1); at != 0 {
		return s.lineage.segmentName(s.lineage.segmentNo(at))
	}
	n := s.lineage.segmentNo(to - 1)
	// A new timeline may not have sent its copy of the segment in which it began.
	old := wal.SegmentName(wal.TimelineAt(s.lineage.Timeline, s.lineage.Before, to-1), to-1, uint32(s.lineage.segmentSize))
	if offset := int64(to - s.lineage.segmentStart(n)); s.reaches(s.lineage.segmentName(n), offset) || s.reaches(old, offset) {
		return ""
	}
	return s.lineage.segmentName(n)
}

// piecesOf returns what is stored of a segment. A complete one counts as one piece.
func (s inventory) piecesOf(name string) pieces {
	if s.has(s.repo.walKey(name)) {
		return pieces{{0, int64(s.lineage.segmentSize)}}
	}
	return s.repo.piecesAmong(name, s.folder("part"))
}

// reaches reports whether a segment is stored up to an offset.
func (s inventory) reaches(name string, offset int64) bool {
	_, reached, _ := s.piecesOf(name).cover(0, offset)
	return reached >= offset
}

// missingKey returns the key of the hole between a WAL file's pieces, or else that of the complete file.
func (s inventory) missingKey(name string) string {
	if _, _, hole := s.piecesOf(name).cover(0, int64(s.lineage.segmentSize)); hole != (piece{}) {
		return s.repo.pieceKey(name, hole)
	}
	return s.repo.walKey(name)
}

// consistentBases returns the base backups that have the WAL which was written while they were taken.
func (s inventory) consistentBases() []BaseBackup {
	return slices.DeleteFunc(slices.Clone(s.bases), func(b BaseBackup) bool { return s.missingBetween(b.Start.LSN, b.End.LSN) != "" })
}

// firstGap returns the start of the first missing segment between from and to, or zero. names are sorted.
func firstGap(names []string, lin lineage, from, to cluster.LSN) cluster.LSN {
	for n := lin.segmentNo(from); n < lin.segmentNo(to); n++ {
		if _, found := slices.BinarySearch(names, lin.segmentName(n)); !found {
			return lin.segmentStart(n)
		}
	}
	return 0
}

// recoverableSince returns the start of the unbroken window for point-in-time recovery: the end of the oldest base
// backup from which the WAL has no gap up to end. bases must not be empty, and the caller has checked the newest.
func recoverableSince(names []string, lin lineage, bases []BaseBackup, end cluster.LSN) time.Time {
	first := len(bases) - 1
	for ; first > 0 && firstGap(names, lin, bases[first-1].Start.LSN, end) == 0; first-- {
	}
	return bases[first].Ended
}
