// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// This file reads WAL records from segment files, with the checks of PostgreSQL's xlogreader.c. Every page begins with
// a header, and a record may continue across pages and segments. The offsets that appear below are:
//
//	page header:    0 magic, 2 flags, 4 timeline, 8 the page's LSN, 16 remaining length of a continued record;
//	                on a segment's first page also 24 system identifier, 32 segment size, 36 page size
//	record header:  0 total length, 4 XID, 8 start of the previous record, 16 info, 17 resource manager, 20 CRC
//
// A chain is a timeline with its ancestors, oldest first. A limit is an index into it: the newest timeline whose
// segments may be read.

// The physical format of WAL, as far as it is the same in all versions. Package pgmajors has the rest.
const (
	pageSize        = 8192 // XLOG_BLCKSZ of every packaged Postgres; ReadControl reports the actual size
	shortHeader     = 24
	longHeader      = 40
	recordHeader    = 24
	maxRecord       = 1 << 30
	maxBody         = 4096 // a path, a short message, or the beginning of a commit
	windowSize      = 16 * pageSize
	flagContRecord  = 0x0001
	flagLongHeader  = 0x0002
	magicMask       = 0xF000
	magicFamily     = 0xD000 // the magic numbers of all versions count up from here
	infoSwitch      = 0x40
	infoMask        = 0xF0
	rmgrXLOG        = 0
	rmgrTablespace  = 5
	rmgrMessage     = 21
	alignment       = 8
	minSegment      = 1 << 20
	maxSegment      = 1 << 30
	recordHeaderCRC = 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrUnknownPage means that a page is where it belongs, but in a format that this package does not know. The WAL may
// well go on there, so that is not its end.
var ErrUnknownPage = errors.New("unknown wal format")

// errEnd means that there is no complete record here. Every WAL ends this way.
var errEnd = errors.New("no valid record")

// reader reads pages of the WAL, each from the newest timeline that has the segment, up to a limit.
type reader struct {
	dir         string
	chain       chain
	segmentSize uint64
	system      cluster.SystemID
	exact       bool // only the limit's own segments
	keepRmgr    byte // the resource manager whose record bodies are kept
	asRecovery  bool // once the format is known, a page of another is damage, at which recovery stops

	format pgmajors.Major // of the last valid page

	lastPage cluster.LSN // the page that was asked for last
	file     *os.File
	fileIdx  int                // timeline of file
	segment  uint64             // number of file
	limit    int                // the limit file was opened under
	at       int64              // offset of window in file
	window   []byte             // the part of buf that holds the pages read last
	head     [recordHeader]byte // of the record being read
	body     []byte             // its body, if it belongs to keepRmgr; only the start of a long one
	buf      [windowSize]byte
}

func (r *reader) close() {
	if r.file != nil {
		r.file.Close()
		r.file = nil
	}
}

// open opens the segment of the newest timeline up to limit that has one.
func (r *reader) open(segment uint64, limit int) error {
	if r.file != nil && r.segment == segment && r.limit == limit {
		return nil
	}
	r.close()
	r.window = nil
	for i := limit; i >= 0 && (!r.exact || i == limit); i-- {
		if uint64(r.chain.begin(i))/r.segmentSize > segment {
			continue
		}
		name := SegmentName(r.chain.timelines[i], cluster.LSN(segment*r.segmentSize), uint32(r.segmentSize))
		f, err := os.Open(filepath.Join(r.dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("open wal segment: %w", err)
		}
		r.file, r.fileIdx, r.segment, r.limit = f, i, segment, limit
		return nil
	}
	return errEnd
}

// page returns the page at lsn, checked, and the size of its header.
func (r *reader) page(lsn cluster.LSN, limit int) ([]byte, int, error) {
	r.lastPage = lsn
	segment := uint64(lsn) / r.segmentSize
	if err := r.open(segment, limit); err != nil {
		return nil, 0, err
	}
	off := int64(uint64(lsn) % r.segmentSize)
	if off < r.at || off+pageSize > r.at+int64(len(r.window)) {
		n, err := r.file.ReadAt(r.buf[:], off)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, 0, fmt.Errorf("read wal segment: %w", err)
		}
		r.at, r.window = off, r.buf[:n]
	}
	if off+pageSize > r.at+int64(len(r.window)) {
		return nil, 0, errEnd
	}
	b := r.window[off-r.at:][:pageSize]
	if !r.belongsAt(b, lsn) {
		return nil, 0, errEnd
	}
	if err := r.checkFormat(binary.LittleEndian.Uint16(b), lsn); err != nil {
		return nil, 0, err
	}
	size, ok := r.checkHeader(b, lsn)
	if !ok {
		return nil, 0, errEnd
	}
	return b, size, nil
}

// belongsAt checks a page's address and timeline. Neither zeros nor garbage have the right ones, nor the old pages
// that a recycled segment still holds.
func (r *reader) belongsAt(b []byte, lsn cluster.LSN) bool {
	le := binary.LittleEndian
	i := r.chain.index(cluster.Timeline(le.Uint32(b[4:])))
	return cluster.LSN(le.Uint64(b[8:])) == lsn && i >= 0 && i <= r.fileIdx
}

// checkFormat sets r.format from the magic number of a page that belongs where it is.
func (r *reader) checkFormat(magic uint16, lsn cluster.LSN) error {
	if magic&magicMask != magicFamily {
		return errEnd
	}
	if magic == r.format.WALMagic {
		return nil
	}
	if r.asRecovery && r.format.WALMagic != 0 {
		return errEnd
	}
	m, known := pgmajors.ByWALMagic(magic)
	if !known {
		return fmt.Errorf("%w: the page at %s has the magic number %04X, which no release of %s writes", ErrUnknownPage, lsn, magic, pgmajors.Supported())
	}
	r.format = m
	return nil
}

// checkHeader checks the rest of a page's header, and returns its size.
func (r *reader) checkHeader(b []byte, lsn cluster.LSN) (int, bool) {
	le := binary.LittleEndian
	info := le.Uint16(b[2:])
	// WALOverwrite is this version's flag XLP_FIRST_IS_OVERWRITE_CONTRECORD.
	if info >= r.format.WALOverwrite<<1 { // that is the highest flag, so anything above it is invalid
		return 0, false
	}
	first := uint64(lsn)%r.segmentSize == 0
	if first != (info&flagLongHeader != 0) {
		return 0, false
	}
	if !first {
		return shortHeader, true
	}
	if r.system != 0 && cluster.SystemID(le.Uint64(b[24:])) != r.system {
		return 0, false
	}
	return longHeader, uint64(le.Uint32(b[32:])) == r.segmentSize && le.Uint32(b[36:]) == pageSize
}

// record is what the walk needs to know about one record.
type record struct {
	start      cluster.LSN
	next       cluster.LSN // where Postgres counts its end, and the next one starts
	prev       cluster.LSN
	timeline   int  // index in the chain
	tablespace bool // it creates or drops a tablespace
}

// read reads the record at lsn with segments of timelines up to limit. prev is the start of the record before, 0
// when unknown. It allocates nothing.
func (r *reader) read(lsn, prev cluster.LSN, limit int) (record, error) {
restart:
	pageAt := lsn - lsn%pageSize
	page, header, err := r.page(pageAt, limit)
	if err != nil {
		return record{}, err
	}
	off := int(lsn % pageSize)
	if off == 0 {
		off = header
	}
	info := binary.LittleEndian.Uint16(page[2:])
	if off < header || off%alignment != 0 || (off == header && info&flagContRecord != 0) {
		return record{}, errEnd
	}
	rec := record{start: pageAt + cluster.LSN(off)}
	total := int(binary.LittleEndian.Uint32(page[off:]))
	if total < recordHeader || total > maxRecord {
		return record{}, errEnd
	}
	head := &r.head
	got, crc := 0, uint32(0)
	r.body = r.body[:0]
	for {
		part := page[off:min(pageSize, off+total-got)]
		crc = consumePart(head, got, part, crc)
		before := got
		got += len(part)
		if before < recordHeader && got >= recordHeader && !validPrevLink(head, rec.start, prev) {
			return record{}, errEnd
		}
		if got >= recordHeader && r.keepsBody() {
			r.body = append(r.body, part[max(0, recordHeader-before):]...)
		}
		if got == total {
			rec.next = pageAt + cluster.LSN(off+len(part))
			break
		}
		pageAt += pageSize
		if page, header, err = r.page(pageAt, limit); err != nil {
			return record{}, err
		}
		flags := binary.LittleEndian.Uint16(page[2:])
		if flags&r.format.WALOverwrite != 0 {
			// A crash tore the record here; recovery skipped it and continued at this page.
			lsn = pageAt
			goto restart
		}
		if flags&flagContRecord == 0 || int64(binary.LittleEndian.Uint32(page[16:])) != int64(total-got) {
			return record{}, errEnd
		}
		off = header
	}
	return r.complete(rec, crc)
}

// keepsBody reports whether the next part of the record being read is wanted.
func (r *reader) keepsBody() bool {
	return (r.head[17] == r.keepRmgr && len(r.body) < maxBody) || (r.keepRmgr == anyRmgr && len(r.body) < maxWholeBody)
}

// complete verifies the CRC of a fully read record, and decodes its header.
func (r *reader) complete(rec record, crc uint32) (record, error) {
	head := &r.head
	if crc32.Update(crc, castagnoli, head[:recordHeaderCRC]) != binary.LittleEndian.Uint32(head[recordHeaderCRC:]) {
		return record{}, errEnd
	}
	rec.prev = cluster.LSN(binary.LittleEndian.Uint64(head[8:]))
	rec.next = (rec.next + alignment - 1) &^ (alignment - 1)
	if head[17] == rmgrXLOG && head[16]&infoMask == infoSwitch { // the rest of the segment stays unused
		size := cluster.LSN(r.segmentSize)
		rec.next = (rec.next + size - 1) / size * size
	}
	rec.timeline = r.chain.at(rec.next, r.fileIdx+1)
	rec.tablespace = head[17] == rmgrTablespace
	return rec, nil
}

// consumePart adds one part of a record: its first 24 bytes are the header, the rest is what the checksum begins with.
func consumePart(head *[recordHeader]byte, got int, part []byte, crc uint32) uint32 {
	if got < recordHeader {
		n := copy(head[got:], part)
		part = part[n:]
	}
	return crc32.Update(crc, castagnoli, part)
}

// validPrevLink checks xl_prev. Only that tells a new record from an old one in a recycled segment, which is complete
// and has a valid CRC.
func validPrevLink(head *[recordHeader]byte, start, prev cluster.LSN) bool {
	link := cluster.LSN(binary.LittleEndian.Uint64(head[8:]))
	if prev != 0 {
		return link == prev
	}
	return link < start
}

// firstBoundary is where the first record begins that starts in the segment at lsn.
func (r *reader) firstBoundary(lsn cluster.LSN, limit int) (cluster.LSN, error) {
	page, header, err := r.page(lsn, limit)
	if err != nil {
		return 0, err
	}
	if binary.LittleEndian.Uint16(page[2:])&flagContRecord == 0 {
		return lsn + cluster.LSN(header), nil
	}
	return continuationEnd(lsn, cluster.LSN(header), cluster.LSN(binary.LittleEndian.Uint32(page[16:])), cluster.LSN(r.segmentSize)), nil
}

// continuationEnd is where the rest of a record that began in the segment before ends.
func continuationEnd(lsn, header, rest, segmentSize cluster.LSN) cluster.LSN {
	for {
		capacity := pageSize - header
		if rest <= capacity {
			return (lsn + header + rest + alignment - 1) &^ (alignment - 1)
		}
		rest -= capacity
		lsn += pageSize
		header = shortHeader
		if lsn%segmentSize == 0 {
			header = longHeader
		}
	}
}

// eachRecord visits the records of one resource manager that begin in the segment at p.Start, until visit returns
// false.
func eachRecord(p EndParams, kind byte, visit func(*reader, record) (more bool)) error {
	size := cluster.LSN(p.SegmentSize)
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(size), keepRmgr: kind}
	defer r.close()
	newest := len(r.chain.timelines) - 1
	var rec record
	at, err := r.skipContinuation(p.Start, p.Start+size, newest)
	for ; err == nil && at < p.Start+size; at = rec.next {
		if rec, err = r.read(at, rec.start, newest); err == nil && (r.head[17] == kind || kind == anyRmgr) && !visit(&r, rec) {
			break
		}
	}
	if err != nil && !errors.Is(err, errEnd) {
		return fmt.Errorf("read the wal at %s: %w", p.Start, err)
	}
	return nil
}
