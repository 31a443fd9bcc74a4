// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
)

// To recovery, a corrupt record looks like the end of the WAL, and it stops there without an error. A restore must tell
// the two apart. An unreadable record is corruption if a valid one follows it, or if it lies in a segment that
// PostgreSQL is known to have filled. At the true end, only zeros or the old content of a recycled segment follow.
//
// A reader's chain is the timeline with its ancestors, and limit is the index of the newest one to read from. errEnd
// means that no valid record is there. With asRecovery, a page of another version's format counts as that too.

// FindCorruption returns the LSN at which recovery would stop in a segment although valid WAL follows, or zero. p.Start
// is the start of the segment, or of a record in it. whole means that Postgres has filled the segment; its last record
// may then continue in the next one, which must be in p.Dir if it exists.
func FindCorruption(p EndParams, whole bool) (cluster.LSN, error) {
	size := cluster.LSN(p.SegmentSize)
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(size), keepRmgr: rmgrTablespace, asRecovery: true}
	defer r.close()
	newest, end := len(r.chain.timelines)-1, p.Start-p.Start%size+size
	at, err := r.skipContinuation(p.Start, end, newest)
	for prev := cluster.LSN(0); err == nil && at < end; {
		var rec record
		if rec, err = r.read(at, prev, newest); err == nil {
			at, prev = rec.next, rec.start
		}
	}
	if !errors.Is(err, errEnd) {
		return 0, wrapScanError(at, err)
	}
	// No record can be read at this LSN. If less than a record header precedes it in the segment, that may be the tail
	// of a switch record, after which the segment is rightly empty.
	if rest := at - (end - size); rest > longHeader && rest < longHeader+recordHeader {
		whole = false
	}
	// An invalid first page is corruption, because no file is archived before that is written. So is a failure within a
	// filled segment. lastPage is the page at which the reader gave up, which may lie in the next segment.
	if (r.lastPage == end-size && at == r.lastPage) || (whole && r.lastPage < end) {
		return at, nil
	}
	if whole {
		end += size
	}
	if more, err := r.validRecordFollows(at, end, newest); !more {
		return 0, wrapScanError(at, err)
	}
	return at, nil
}

func wrapScanError(at cluster.LSN, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("scan for wal corruption at %s: %w", at, err)
}

// skipContinuation skips the continuation of a record from the previous segment. It goes page by page, because a crash
// may have torn that record.
func (r *reader) skipContinuation(at, end cluster.LSN, limit int) (cluster.LSN, error) {
	for ; at%pageSize == 0 && at < end; at += pageSize {
		page, header, err := r.page(at, limit)
		if err != nil || binary.LittleEndian.Uint16(page[2:])&flagContRecord == 0 {
			return at, err
		}
		if n := cluster.LSN(header) + cluster.LSN(binary.LittleEndian.Uint32(page[16:])); n <= pageSize {
			return at + (n+alignment-1)&^(alignment-1), nil
		}
	}
	return at, nil
}

// validRecordFollows reports whether a valid record begins between from and to, with an xl_prev at or after from.
func (r *reader) validRecordFollows(from, to cluster.LSN, limit int) (bool, error) {
	const link = 8 // the offset of xl_prev
	for at := from + alignment; at < to; at += alignment {
		page, _, err := r.page(at-at%pageSize, limit)
		if errors.Is(err, errEnd) {
			at += pageSize - at%pageSize - alignment
			continue
		}
		if err != nil {
			return false, err
		}
		if off := at%pageSize + link; off < pageSize { // a cheap test rules out most offsets before a record is read
			if prev := cluster.LSN(binary.LittleEndian.Uint64(page[off:])); prev < from || prev >= at {
				continue
			}
		}
		if rec, err := r.read(at, 0, limit); (err == nil && rec.prev >= from) || (err != nil && !errors.Is(err, errEnd)) {
			return err == nil, err
		}
	}
	return false, nil
}
