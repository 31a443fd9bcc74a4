// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The archive of the user's archive_command is complete if it has what a restore reads: the lineage, which is the
// primary's timeline with its ancestors up to their forks, and a history file for every timeline number on the way.
// Skipped numbers have stubs, history files without any WAL. This file names those files, and computes the progress,
// which says up to which segment and history file all of them are archived.

// lineage is a timeline with its ancestors.
type lineage struct {
	timeline    cluster.Timeline
	ancestors   cluster.History
	segmentSize uint32
}

// newLineage omits the stub with which upgraded data begins: the timelines before it belong to another system.
func newLineage(t cluster.Timeline, h cluster.History, segmentSize uint32) lineage {
	for i, e := range slices.Backward(h) {
		if e.Switch == wal.StubSwitch {
			h = h[i+1:]
			break
		}
	}
	return lineage{t, h, segmentSize}
}

// root returns the first timeline. A restore probes for history files upwards from it, at the earliest.
func (l lineage) root() cluster.Timeline {
	if len(l.ancestors) == 0 {
		return l.timeline
	}
	return l.ancestors[0].Timeline
}

func (l lineage) segmentNo(at cluster.LSN) uint64   { return uint64(at) / uint64(l.segmentSize) }
func (l lineage) segmentStart(n uint64) cluster.LSN { return cluster.LSN(n * uint64(l.segmentSize)) }

// timelineOf returns the timeline from which a restore reads segment n. A timeline's first segment repeats its parent's
// WAL up to the fork.
func (l lineage) timelineOf(n uint64) cluster.Timeline {
	return wal.TimelineAt(l.timeline, l.ancestors, l.segmentStart(n+1))
}

func (l lineage) segmentName(n uint64) string {
	return wal.SegmentName(l.timelineOf(n), l.segmentStart(n), l.segmentSize)
}

// superseded reports whether name is a segment of an earlier timeline that no restore reads. Its writer may have
// archived other content under that name.
func (l lineage) superseded(name string) bool {
	t, n, ok := wal.ParseSegment(name, l.segmentSize)
	return ok && t < l.timeline && t != l.timelineOf(n)
}

// beginsIn reports whether the timeline forks inside segment n, so that the parent's last WAL is archived only with it.
func (l lineage) beginsIn(n uint64) bool {
	if len(l.ancestors) == 0 {
		return false
	}
	fork := l.ancestors[len(l.ancestors)-1].Switch
	return l.segmentNo(fork) == n && fork != l.segmentStart(n)
}

// furthestProgress returns the most progress that the reports prove for this lineage. Its Timeline is zero if they
// prove none.
func (l lineage) furthestProgress(reports ...cluster.Archived) (best cluster.Archived) {
	// A report from an ancestor counts only up to the segment of its fork, and one from any other timeline not at all.
	for _, r := range reports {
		if i := slices.IndexFunc(l.ancestors, func(e cluster.HistoryEntry) bool { return e.Timeline == r.Timeline }); i >= 0 {
			r.Until = min(r.Until, l.segmentStart(l.segmentNo(l.ancestors[i].Switch)))
		} else if r.Timeline != l.timeline {
			continue
		}
		best = cluster.Archived{Timeline: l.timeline, Until: max(best.Until, r.Until),
			Histories: max(best.Histories, r.Histories)}
	}
	return best
}

// oldestContiguous returns the start of the unbroken run of segments that ends before segment current.
func (l lineage) oldestContiguous(have fileStatuses, current uint64) cluster.LSN {
	for current > 0 && have.has(l.segmentName(current-1)) {
		current--
	}
	return l.segmentStart(current)
}

// historyFiles returns the history files that a restore probes for, above the given timeline.
func (l lineage) historyFiles(above cluster.Timeline) (names []string) {
	for t := max(above, l.root()) + 1; t <= l.timeline; t++ {
		names = append(names, wal.HistoryName(t))
	}
	return names
}

// advance moves the progress past everything that is done. absent are the inherited segments that this node never had;
// any other missing segment was removed by Postgres, and so was done.
//
// have lists pg_wal with each file's archive status, and current is the segment that is being written. Every segment
// before a.Until is archived, and every history file up to a.Histories.
func (l lineage) advance(a cluster.Archived, have fileStatuses, absent map[uint64]bool, current uint64) cluster.Archived {
	n := l.segmentNo(a.Until)
	for ; n < current && !absent[n]; n++ {
		if s, there := have[l.segmentName(n)]; there && s != statusDone {
			break
		}
	}
	a.Until = l.segmentStart(n)
	if !slices.ContainsFunc(l.historyFiles(a.Histories), func(name string) bool { return have[name] != statusDone }) {
		a.Histories = l.timeline
	}
	return a
}

// ancestorHistory is the history file of ancestor t, given that of a descendant: Postgres copies the parent's file and
// appends an entry.
func ancestorHistory(descendant string, t cluster.Timeline) string {
	end, at := 0, 0
	for line := range strings.Lines(descendant) {
		words := strings.Fields(line)
		if len(words) > 0 && words[0] == strconv.Itoa(int(t)) {
			break
		}
		at += len(line)
		if len(words) > 0 {
			end = at
		}
	}
	return descendant[:end]
}
