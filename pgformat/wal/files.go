// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// walFile is a parsed file name of pg_wal.
type walFile struct {
	timeline cluster.Timeline
	history  bool
	segment  uint64 // the name's last 16 digits: the upper half of the LSN, and the segment's number within those 4 GB
}

// parseName recognises history files, segments, partial segments and backup labels.
func parseName(name string) (walFile, bool) {
	if len(name) < 8 {
		return walFile{}, false
	}
	t, err := strconv.ParseUint(name[:8], 16, 32)
	if err != nil {
		return walFile{}, false
	}
	f := walFile{timeline: cluster.Timeline(t)}
	rest := name[8:]
	if rest == ".history" {
		f.history = true
		return f, true
	}
	if len(rest) < 16 {
		return walFile{}, false
	}
	seg, err := strconv.ParseUint(rest[:16], 16, 64)
	if err != nil {
		return walFile{}, false
	}
	f.segment = seg
	rest = rest[16:]
	return f, rest == "" || rest == ".partial" || (strings.HasPrefix(rest, ".") && strings.HasSuffix(rest, ".backup"))
}

// SegmentName is the name of the segment that holds the byte at lsn.
func SegmentName(t cluster.Timeline, lsn cluster.LSN, segmentSize uint32) string {
	n := uint64(lsn) / uint64(segmentSize)
	per := uint64(1<<32) / uint64(segmentSize)
	return fmt.Sprintf("%08X%08X%08X", uint32(t), uint32(n/per), uint32(n%per))
}

// SegmentInUse reports whether the segment that begins at start holds its own WAL. A preallocated segment is empty, and
// a recycled one holds older WAL.
func SegmentInUse(path string, start cluster.LSN) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	var head [16]byte // of the first page, which has its own LSN at offset 8
	_, err = f.ReadAt(head[:], 0)
	return err == nil && cluster.LSN(binary.LittleEndian.Uint64(head[8:])) == start
}

// ParseSegment reads the name of a segment: its timeline, and its number counted from LSN 0.
func ParseSegment(name string, segmentSize uint32) (t cluster.Timeline, number uint64, ok bool) {
	f, ok := parseName(name)
	if !ok || f.history || len(name) != len("000000010000000000000001") {
		return 0, 0, false
	}
	return f.timeline, f.number(segmentSize), true
}

// Oldest is where the first segment in a directory begins; zero when there is none.
func Oldest(dir string, segmentSize uint32) (cluster.LSN, error) {
	names, err := readNames(dir)
	if err != nil {
		return 0, err
	}
	var oldest cluster.LSN
	for _, n := range names {
		_, number, ok := ParseSegment(n, segmentSize)
		if at := cluster.LSN(number * uint64(segmentSize)); ok && (oldest == 0 || at < oldest) {
			oldest = at
		}
	}
	return oldest, nil
}

func readNames(dir string) ([]string, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("read wal directory: %w", err)
	}
	defer d.Close()
	names, err := d.Readdirnames(-1)
	if err != nil {
		return nil, fmt.Errorf("read wal directory: %w", err)
	}
	return names, nil
}

// number is the segment's number, counted from LSN 0.
func (f walFile) number(segmentSize uint32) uint64 {
	return (f.segment>>32)*(uint64(1<<32)/uint64(segmentSize)) + f.segment&0xFFFFFFFF
}
