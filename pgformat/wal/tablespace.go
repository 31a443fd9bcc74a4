// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/pgquorum/pgquorum/cluster"
)

// The WAL record of CREATE TABLESPACE has an absolute path. A standby fails in replay unless that directory exists, so
// the path is decoded here beforehand. A restore must not use it at all, since it may belong to a running server. So a
// restore patches the record to an empty path, with which PostgreSQL creates the tablespace inside the data directory.

// Tablespace is what a CREATE TABLESPACE wrote into the log.
type Tablespace struct {
	OID  uint32
	Path string // empty: inside the data directory (allow_in_place_tablespaces)
}

// How a record's main data begins: blocks of other kinds may precede it.
const (
	infoCreateTablespace = 0x00
	blockDataShort       = 255 // one byte of length
	blockDataLong        = 254 // four bytes
	blockOrigin          = 253 // two bytes
	blockTopXID          = 252 // four bytes
)

// createdTablespace decodes a record of the tablespace resource manager, and returns false unless it is a CREATE.
func createdTablespace(info byte, body []byte) (t Tablespace, ok bool) {
	data := mainData(body)
	if info&infoMask != infoCreateTablespace || len(data) < 4 {
		return t, false
	}
	path, _, ok := bytes.Cut(data[4:], []byte{0})
	return Tablespace{OID: binary.LittleEndian.Uint32(data), Path: string(path)}, ok
}

// mainData takes the headers off the body of a record that changes no page. It is empty for any other.
func mainData(body []byte) []byte {
	for len(body) > 0 {
		switch body[0] {
		case blockOrigin:
			body = body[min(3, len(body)):]
		case blockTopXID:
			body = body[min(5, len(body)):]
		case blockDataShort:
			return body[min(2, len(body)):]
		case blockDataLong:
			return body[min(5, len(body)):]
		default:
			return nil
		}
	}
	return nil
}

// Edit is a patch to the WAL.
type Edit struct {
	At    cluster.LSN
	Bytes []byte
}

// InPlaceTablespaceEdits returns patches for the CREATE TABLESPACE records that begin in the segment at p.Start.
// Patched, replay creates an in-place tablespace, or keeps an existing link. Unpatched, it would write to the recorded
// location, which may belong to a running server. A record may continue in the next segment, which must be in p.Dir
// too.
func InPlaceTablespaceEdits(p EndParams) (out []Edit, err error) {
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
		capacity := pageSize - int(start%pageSize)
		if n < capacity {
			return start + cluster.LSN(n)
		}
		n -= capacity
		start += cluster.LSN(capacity)
		if start%segmentSize == 0 {
			start += longHeader
		} else {
			start += shortHeader
		}
	}
}
