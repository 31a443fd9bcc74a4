// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/pgquorum/pgquorum/cluster"
)

// Edit says what has to stand somewhere in the WAL.
type Edit struct {
	At    cluster.LSN
	Bytes []byte
}

// Inward finds the records that begin in the file at p.Start and create a tablespace. With the edits, replay makes it inside the data
// directory, and keeps a link that is there already. Otherwise replay goes on in the directory that the record names, which may belong to
// a running server. A record may end in the next file, so that has to be in p.Dir too.
func Inward(p EndParams) (out []Edit, err error) {
	err = eachRecord(p, rmgrTablespace, func(r *reader, rec record) bool {
		out = append(out, r.inward(rec)...)
		return true
	})
	return out, err
}

// inward takes the path out of the record that was just read.
func (r *reader) inward(rec record) []Edit {
	t, ok := createdTablespace(r.head[16], r.kept)
	if !ok || t.Path == "" {
		return nil
	}
	path := len(r.kept) - len(t.Path) - 1 // a zero ends it, and the record
	r.kept[path] = 0
	crc := crc32.Update(crc32.Update(0, castagnoli, r.kept), castagnoli, r.head[:recordHeaderCRC])
	size := cluster.LSN(r.segmentSize)
	return []Edit{
		{byteOf(rec.start, recordHeader+path, size), []byte{0}},
		{byteOf(rec.start, recordHeaderCRC, size), binary.LittleEndian.AppendUint32(nil, crc)}, // aligned, so on one page
	}
}

// byteOf is where the n-th byte of a record stands: the headers of pages may lie between.
func byteOf(start cluster.LSN, n int, segmentSize cluster.LSN) cluster.LSN {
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
