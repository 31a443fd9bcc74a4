// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A primary may die after sending only a part of a long record. The next timeline then forks off where that record
// begins, and a standby still has its first part in the old timeline's segment. That is harmless unless the part fills
// the segment. Erasing it loses nothing: no commit in or after an incomplete record was ever acknowledged.

// HasPartialRecord reports whether an incomplete record begins at a fork, on the old timeline, and fills the rest of
// its segment.
//
// A standby that has read such a record waits for the next segment, and requests it from the new timeline. So it never
// receives the fork's segment, yet acknowledges the commits in it (PROTOCOL 5.5.i).
func HasPartialRecord(dir string, fork cluster.HistoryEntry, segmentSize uint32) (bool, error) {
	f, at, err := openPartialRecord(dir, fork, segmentSize, os.O_RDONLY)
	if f != nil {
		_ = f.Close()
	}
	return at != 0, err
}

// ZeroPartialRecord overwrites such a record with zeros, so that Postgres takes the fork for the end of WAL. All of it
// must be erased, because an upstream may resend its first pages. It is left alone if the next timeline's segment has
// arrived. A running server may have read the record already, and must be restarted.
func ZeroPartialRecord(dir string, own cluster.Timeline, h cluster.History, segmentSize uint32) (cut bool, err error) {
	c := newChain(own, h)
	for i, next := range c.timelines[1:] {
		fork := cluster.HistoryEntry{Timeline: c.timelines[i], Switch: c.end(i)}
		if fsinfo.HasEntry(filepath.Join(dir, SegmentName(next, fork.Switch, segmentSize))) {
			continue
		}
		f, at, err := openPartialRecord(dir, fork, segmentSize, os.O_RDWR)
		if err != nil {
			return false, err
		}
		if f == nil {
			continue
		}
		_, err = f.WriteAt(make([]byte, int64(segmentSize)-at), at)
		if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
			return true, fmt.Errorf("zero partial wal record: %w", err)
		}
		return true, nil
	}
	return false, nil
}

// openPartialRecord opens the segment of such a record, and returns the offset of its length field. The file is nil if
// there is no such record.
func openPartialRecord(dir string, fork cluster.HistoryEntry, segmentSize uint32, flag int) (*os.File, int64, error) {
	f, err := os.OpenFile(filepath.Join(dir, SegmentName(fork.Timeline, fork.Switch, segmentSize)), flag, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, fmt.Errorf("check for a partial wal record: %w", err)
	}
	size := int64(segmentSize)
	at := int64(uint64(fork.Switch) % uint64(size))
	begin := fork.Switch - cluster.LSN(at)
	switch { // at a page boundary, the record begins after the page's header
	case at == 0:
		at = longHeader
	case at%pageSize == 0:
		at += shortHeader
	}
	var length [4]byte
	var last [shortHeader]byte // of the last page: a recycled segment has an old one there
	_, err = f.ReadAt(length[:], at)
	if err == nil {
		_, err = f.ReadAt(last[:], size-pageSize)
	}
	// The record must be longer than the rest of the segment without its page headers, and the last page must have
	// arrived, as the LSN in its header shows.
	capacity := size - at - (size-at)/pageSize*shortHeader
	le := binary.LittleEndian
	if err == nil && int64(le.Uint32(length[:])) > capacity && cluster.LSN(le.Uint64(last[8:])) == begin+cluster.LSN(size-pageSize) {
		return f, at, nil
	}
	_ = f.Close()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, fmt.Errorf("check for a partial wal record: %w", err)
	}
	return nil, 0, nil
}
