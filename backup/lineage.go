// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// After failovers, the archive has WAL of several timelines, and some of it was written by a failed primary after the
// cluster had gone on without it. A restore follows one path through them: the latest timeline with its ancestors,
// each up to its switch point. This file says which segments and base backups lie on that path.

// lineage is a timeline with its history and its WAL segment size.
type lineage struct {
	Timeline    cluster.Timeline
	Before      cluster.History // its ancestors, oldest first, each with the LSN at which the next one left it
	segmentSize uint64
}

// segmentNo returns the number of the segment that contains an LSN.
func (h lineage) segmentNo(at cluster.LSN) uint64 { return uint64(at) / h.segmentSize }

func (h lineage) segmentStart(n uint64) cluster.LSN { return cluster.LSN(n * h.segmentSize) }

// filterBases returns the base backups from which recovery can reach this timeline. A failover that lost WAL may have
// left others on an abandoned branch.
func (h lineage) filterBases(bases []BaseBackup) (out []BaseBackup) {
	for _, b := range bases {
		if h.contains(b.End) {
			out = append(out, b)
		}
	}
	return out
}

func (h lineage) contains(p cluster.Position) bool {
	return p.Timeline == h.Timeline || slices.ContainsFunc(h.Before,
		func(e cluster.HistoryEntry) bool { return e.Timeline == p.Timeline && p.LSN <= e.Switch })
}

// segmentName returns the name under which recovery requests segment n: on the latest timeline that has begun by the
// segment's end.
func (h lineage) segmentName(n uint64) string {
	t := h.Timeline
	for i := len(h.Before) - 1; i >= 0 && h.segmentNo(h.Before[i].Switch) > n; i-- {
		t = h.Before[i].Timeline
	}
	return wal.SegmentName(t, h.segmentStart(n), uint32(h.segmentSize))
}

// parseSegment parses a segment name. ok is false for history files.
func (h lineage) parseSegment(name string) (t cluster.Timeline, n uint64, ok bool) {
	return wal.ParseSegment(name, uint32(h.segmentSize))
}

// switchpointIn returns where the history leaves timeline t, if that is within segment n. Recovery requests that
// segment while the next timeline has no WAL.
func (h lineage) switchpointIn(t cluster.Timeline, n uint64) (at cluster.LSN, ok bool) {
	for _, e := range h.Before {
		if e.Timeline == t && h.segmentNo(e.Switch) == n {
			return e.Switch, true
		}
	}
	return 0, false
}

// zeroPadded returns a segment up to an offset, followed by zeros, which recovery takes for the end of the WAL.
func zeroPadded(r io.Reader, end, size int64) io.Reader {
	return io.LimitReader(io.MultiReader(io.LimitReader(r, end), zeroReader{}), size)
}

// endOf returns the end of the last segment among names that belongs to this lineage.
func (h lineage) endOf(names []string) (end cluster.LSN) {
	for _, n := range names {
		if _, i, ok := h.parseSegment(n); ok && h.segmentName(i) == n {
			end = max(end, h.segmentStart(i+1))
		}
	}
	return end
}

type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// historyOf returns the history of a timeline in this lineage.
func (h lineage) historyOf(t cluster.Timeline) cluster.History {
	if t == h.Timeline {
		return h.Before
	}
	return h.Before[:max(0, slices.IndexFunc(h.Before, func(e cluster.HistoryEntry) bool { return e.Timeline == t }))]
}

// latestLineage returns the highest timeline whose history is known, from its file or from a base backup. Timeline IDs only
// grow, so it is that of the last primary (PROTOCOL 19.9).
func (repo *Repository) latestLineage(ctx context.Context, names []string, bases ...BaseBackup) (lineage, error) {
	files := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.HasSuffix(name, ".history") })
	h := lineage{Timeline: max(1, wal.HighestTimeline(files)), segmentSize: uint64(repo.Segment)}
	for _, b := range bases {
		if b.End.Timeline > h.Timeline && len(b.History) > 0 {
			h.Timeline, h.Before = b.End.Timeline, b.History
		}
	}
	name := wal.HistoryName(h.Timeline)
	if !slices.Contains(files, name) {
		return h, nil
	}
	r, err := repo.openCompressed(ctx, repo.walKey(name))
	if err != nil {
		return h, err
	}
	text, err := bounded.ReadAll(r, maxMetadata)
	if err = errors.Join(err, r.Close()); err == nil {
		h.Before, err = wal.ParseHistory(h.Timeline, text)
	}
	return h, err
}
