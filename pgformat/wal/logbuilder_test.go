// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// The format that logBuilder writes, of Postgres 15.
const magic15, flagOverwrite = 0xD110, 0x0008

// logBuilder builds segments for unit tests: records of given sizes, from the start of a segment.
type logBuilder struct {
	dir  string
	seg  cluster.LSN
	tli  cluster.Timeline
	buf  []byte // from base on
	base cluster.LSN
	prev cluster.LSN
	xid  uint32 // of the next records
}

func (l *logBuilder) at() cluster.LSN { return l.base + cluster.LSN(len(l.buf)) }

func (l *logBuilder) pageHeader(rem int) {
	at := l.at()
	size, info := shortHeader, uint16(0)
	if at%l.seg == 0 {
		size, info = longHeader, flagLongHeader
	}
	if rem > 0 {
		info |= flagContRecord
	}
	b := make([]byte, size)
	le := binary.LittleEndian
	le.PutUint16(b, magic15)
	le.PutUint16(b[2:], info)
	le.PutUint32(b[4:], uint32(l.tli))
	le.PutUint64(b[8:], uint64(at))
	le.PutUint32(b[16:], uint32(rem))
	if size == longHeader {
		le.PutUint64(b[24:], 77)
		le.PutUint32(b[32:], uint32(l.seg))
		le.PutUint32(b[36:], pageSize)
	}
	l.buf = append(l.buf, b...)
}

func (l *logBuilder) record(size int, info byte) cluster.LSN {
	body := make([]byte, size-recordHeader)
	for i := range body {
		body[i] = byte((i + recordHeader) * size)
	}
	return l.put(rmgrXLOG, info, body)
}

// put writes a record, and returns its end.
func (l *logBuilder) put(manager, info byte, body []byte) cluster.LSN {
	if l.at()%pageSize == 0 {
		l.pageHeader(0)
	}
	start := l.at()
	b := append(make([]byte, recordHeader), body...)
	le := binary.LittleEndian
	le.PutUint32(b, uint32(len(b)))
	le.PutUint32(b[4:], l.xid)
	le.PutUint64(b[8:], uint64(l.prev))
	b[16], b[17] = info, manager
	crc := crc32.Update(crc32.Update(0, castagnoli, b[recordHeader:]), castagnoli, b[:recordHeaderCRC])
	le.PutUint32(b[20:], crc)
	for len(b) > 0 {
		n := min(len(b), int(pageSize-l.at()%pageSize))
		l.buf = append(l.buf, b[:n]...)
		if b = b[n:]; len(b) > 0 {
			l.pageHeader(len(b))
		}
	}
	for l.at()%alignment != 0 {
		l.buf = append(l.buf, 0)
	}
	l.prev = start
	return l.at()
}

func (l *logBuilder) write(t testing.TB) {
	for off := 0; off < len(l.buf); off += int(l.seg) {
		b := make([]byte, l.seg)
		copy(b, l.buf[off:min(len(l.buf), off+int(l.seg))])
		name := SegmentName(l.tli, l.base+cluster.LSN(off), uint32(l.seg))
		if err := os.WriteFile(filepath.Join(l.dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func newLog(t testing.TB) *logBuilder {
	return &logBuilder{dir: t.TempDir(), seg: 1 << 20, tli: 1, base: 3 << 20}
}

func (l *logBuilder) params(start cluster.LSN) EndParams {
	return EndParams{Dir: l.dir, Timeline: l.tli, SegmentSize: uint32(l.seg), SystemID: 77, Start: start}
}
