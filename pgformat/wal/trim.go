// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// A clone, which is a pg_basebackup for a new standby, receives WAL while it copies the data. From a busy source that
// may be more than its disk holds. It then deletes the newest segments, from a point called the cut, and streams them
// again once it runs as a standby. Until it has them, its data is not consistent. This file chooses the cut.

// NeedsFile is in the pg_wal of a clone that lacks the last WAL of its base backup. It holds the LSN at which that ends.
const NeedsFile = "pgquorum_needs"

// neededEnd is zero without a NeedsFile.
func neededEnd(dir string) cluster.LSN {
	text, _ := os.ReadFile(filepath.Join(dir, NeedsFile))
	end, _ := cluster.ParseLSN(string(text))
	return end
}

// SegmentFile is a segment in pg_wal.
type SegmentFile struct {
	Name     string
	Position string // the name without its timeline, which sorts as the WAL does
	Size     int64
}

var segmentFileName = regexp.MustCompile(`^[0-9A-F]{24}$`)

// Segments lists the segments of a directory in the order of the WAL.
func Segments(dir string) (files []SegmentFile, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && segmentFileName.MatchString(e.Name()) {
			files = append(files, SegmentFile{e.Name(), e.Name()[8:], info.Size()})
		}
	}
	slices.SortStableFunc(files, func(a, b SegmentFile) int { return cmp.Compare(a.Position, b.Position) })
	return files, err
}

var checkpointLine = regexp.MustCompile(`(?m)^CHECKPOINT LOCATION: (\S+)$`)

// BackupCheckpointFile returns the Position of the segment in which the checkpoint record of a base backup begins, or ""
// if that cannot be told yet.
func BackupCheckpointFile(pgdata string) string {
	label, _ := os.ReadFile(filepath.Join(pgdata, "backup_label"))
	files, _ := Segments(filepath.Join(pgdata, "pg_wal"))
	m := checkpointLine.FindSubmatch(label)
	if m == nil || len(files) < 2 { // the only one may not have its size yet
		return ""
	}
	at, err := cluster.ParseLSN(string(m[1]))
	if err != nil || files[0].Size == 0 {
		return ""
	}
	return SegmentName(1, at, uint32(files[0].Size))[8:]
}

// ChooseCut returns the Position from which segments must go to free so many bytes, given the previous cut; "" means
// none. What stays has no gap, and includes the checkpoint's segment and the next, into which its record may continue.
func ChooseCut(files []SegmentFile, cut, checkpoint string, lacking int64) string {
	kept := slices.IndexFunc(files, func(f SegmentFile) bool { return f.Position > checkpoint })
	if checkpoint == "" || kept < 0 {
		return cut
	}
	// Segments at or after the previous cut go in any case. The cut moves back only while they do not free enough.
	for _, f := range slices.Backward(files) {
		if f.Position <= files[kept].Position {
			break
		}
		if cut == "" || f.Position < cut {
			if lacking <= 0 {
				break
			}
			cut = f.Position
		}
		lacking -= f.Size
	}
	return cut
}
