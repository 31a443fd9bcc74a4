// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package wal

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [SegmentInUse].
func Begun(path string, start cluster.LSN) bool { return SegmentInUse(path, start) }

// Deprecated: Use [Control.WALSizeSettings].
func (c Control) Room() []string { return c.WALSizeSettings() }

// Deprecated: Use [ZeroPartialRecord].
func CutHalfRecord(dir string, own cluster.Timeline, h cluster.History, segmentSize uint32) (bool, error) {
	return ZeroPartialRecord(dir, own, h, segmentSize)
}

// Deprecated: Use [FindCorruption].
func Damage(p EndParams, whole bool) (cluster.LSN, error) { return FindCorruption(p, whole) }

// Deprecated: Use [HasPartialRecord].
func HalfRecord(dir string, fork cluster.HistoryEntry, segmentSize uint32) (bool, error) {
	return HasPartialRecord(dir, fork, segmentSize)
}

// Deprecated: Use [InPlaceTablespaceEdits].
func Inward(p EndParams) ([]Edit, error) { return InPlaceTablespaceEdits(p) }

// Deprecated: Use [FindMessage].
func Message(pgdata string, t cluster.Timeline, end cluster.LSN, prefix string, text string) (Found, error) {
	return FindMessage(pgdata, t, end, prefix, text)
}

// Deprecated: Use [FindTargetTime].
func Until(p EndParams, moment time.Time) (cluster.LSN, cluster.LSN, error) {
	return FindTargetTime(p, moment)
}
