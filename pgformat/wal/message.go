// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"errors"

	"github.com/pgquorum/pgquorum/cluster"
)

// A client that may have to ask later whether its transaction committed has it write a logical message with random
// content, and notes the LSN at which that ends. After a failover, the primary looks at that LSN. If other records are
// there, the transaction was lost, and its XID may belong to another by now (PROTOCOL 17.2). WAL cannot be read
// backwards from the end of a record, so the search goes back to a page on which one begins, and reads forward.

// Found is the result of FindMessage.
type Found uint8

// The results.
const (
	FoundNothing Found = iota // this WAL is no longer retained
	FoundMessage              // the message
	FoundOther                // other records: the message is not in this history
)

// maxLookback bounds the search for the start of the record that covers an LSN. Only records with many full-page images
// are longer.
const maxLookback = 1 << 20

// FindMessage checks for a logical message with this prefix and content that ends at end, in the WAL of a primary on
// timeline t.
//
// end must not exceed the flush LSN. Beyond that, the files may still hold complete records with valid CRCs that a
// crash removed from the history.
func FindMessage(pgdata string, t cluster.Timeline, end cluster.LSN, prefix, text string) (Found, error) {
	p, err := paramsOf(pgdata, t)
	if err != nil {
		return FoundNothing, err
	}
	return findMessage(p, end, prefix+"\x00"+text)
}

func findMessage(p EndParams, end cluster.LSN, content string) (Found, error) {
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(p.SegmentSize), system: p.SystemID, keepRmgr: rmgrMessage}
	defer r.close()
	at, err := r.boundaryBefore(end)
	for prev := cluster.LSN(0); err == nil; {
		var rec record
		if rec, err = r.read(at, prev, len(r.chain.timelines)-1); err != nil {
			break
		}
		if rec.next > r.chain.end(r.fileIdx) { // the segment is of an older timeline, past the fork
			return FoundNothing, nil
		}
		if rec.next >= end {
			// Byte 17 of a record's header is its resource manager. A body as long as maxBody may have lost its
			// end.
			if rec.next == end && r.head[17] == rmgrMessage && len(r.body) < maxBody && bytes.HasSuffix(r.body, []byte(content)) {
				return FoundMessage, nil
			}
			return FoundOther, nil
		}
		at, prev = rec.next, rec.start
	}
	if errors.Is(err, errEnd) {
		err = nil
	}
	return FoundNothing, err
}

// boundaryBefore returns a record boundary before end: the first one on the nearest page that has any before end.
func (r *reader) boundaryBefore(end cluster.LSN) (cluster.LSN, error) {
	if end == 0 {
		return 0, errEnd
	}
	for page := (end - 1) &^ (pageSize - 1); end-page <= maxLookback; page -= pageSize {
		first, err := r.firstBoundary(page, len(r.chain.timelines)-1)
		if errors.Is(err, errEnd) && uint64(page)%r.segmentSize != 0 { // after a switch record the segment is empty
			end = page
			continue
		}
		if err != nil || first < end {
			return first, err
		}
		if page == 0 {
			break
		}
	}
	return 0, errEnd
}
