// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/pgquorum/pgquorum/cluster"
)

// Edit is a patch to the WAL.
type Edit struct {
	At    cluster.LSN
	Bytes []byte
}

// Inward returns patches for the CREATE TABLESPACE records that begin in the segment at p.Start. Patched, replay
// creates an in-place tablespace, or keeps an existing link. Unpatched, it would write to the recorded location, which
// may belong to a running server. A record may continue in the next segment, which must be in p.Dir too.
func Inward(p EndParams) (out []Edit, err error) {
	err = eachRecord(p, rmgrTablespace, func(r *reader, rec record) bool {
		out = append(out, r.inPlaceEdits(rec)...)
		return true
	})
	return out, err
}

// inPlaceEdits returns the patches that empty the path in the record just read, and fix its CRC.
func (r *reader) inPlaceEdits(rec record) []Edit {
	t, ok := createdTablespace(r.head[16], r.body)
	if !ok || t.Path == "" {
		return nil
	}
	path := len(r.body) - len(t.Path) - 1 // a zero ends it, and the record
	r.body[path] = 0
	crc := crc32.Update(crc32.Update(0, castagnoli, r.body), castagnoli, r.head[:recordHeaderCRC])
	size := cluster.LSN(r.segmentSize)
	return []Edit{
		{recordByteLSN(rec.start, recordHeader+path, size), []byte{0}},
		{recordByteLSN(rec.start, recordHeaderCRC, size), binary.LittleEndian.AppendUint32(nil, crc)}, // aligned, so on one page
	}
}

// recordByteLSN returns the LSN of a record's n-th byte, skipping page headers.
func recordByteLSN(start cluster.LSN, n int, segmentSize cluster.LSN) cluster.LSN {
	for {
		room := pageSize - int(start%pageSize)
		if n < room {
			return start + cluster.LSN(n)
		}
		n -= room
		start += cluster.LSN(room)
		if start%segmentSize == 0 {
			start += longHeader
		} else {
			start += shortHeader
		}
	}
}
