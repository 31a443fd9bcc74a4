// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// This is the view of a WAL record for code that searches the WAL without a server, such as for the target of a
// restore. rmgr and info are the header's resource manager and kind of record. The body is laid out as in PostgreSQL's
// xlogrecord.h: first a header for each block that the record changes and one for its main data, then the image and
// data of each block, and last the main data.

// Record is one record of the WAL. It is valid only during the visit.
type Record struct {
	Start, End cluster.LSN
	Previous   cluster.LSN // the start of the record before it

	rmgr, info byte
	body       []byte // only the start of one that exceeds maxWholeBody
	major      int    // the version of PostgreSQL that wrote it, on which some layouts depend
}

const (
	anyRmgr          = 127 // stands for all resource managers: Postgres' IDs are lower, extensions' higher
	maxWholeBody     = 4 << 20
	infoRestorePoint = 0x70
)

// Records visits the records that begin in the segment at p.Start, until visit returns false. The last one is left out unless
// p.Dir has all segments in which it continues: see ContinuedUntil.
func Records(p EndParams, visit func(Record) (more bool)) error {
	return eachRecord(p, anyRmgr, func(r *reader, rec record) bool {
		return visit(Record{rec.start, rec.next, rec.prev, r.head[17], r.head[16], r.body, r.format.Number})
	})
}

// ContinuedUntil returns the end of the record that continues in the segment at p.Start, which may be a gigabyte further on.
// Without such a record, the result lies in that segment.
func ContinuedUntil(p EndParams) (cluster.LSN, error) {
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(p.SegmentSize)}
	defer r.close()
	end, err := r.firstBoundary(p.Start, len(r.chain.timelines)-1)
	if errors.Is(err, errEnd) {
		return p.Start, nil
	}
	return end, err
}

// Commit returns the time of a commit record.
func (r Record) Commit() (at time.Time, ok bool) {
	if op := r.info & infoXactOpMask; op != infoCommit && op != infoCommitPrepared {
		return at, false
	}
	return r.TransactionEnd()
}

// TransactionEnd returns the time of a commit or an abort.
func (r Record) TransactionEnd() (at time.Time, ok bool) {
	if r.rmgr != rmgrTransaction {
		return at, false
	}
	return xactEndTime(r.info, r.body)
}

// PreparedBy reports whether the record is a PREPARE TRANSACTION from no later than moment.
func (r Record) PreparedBy(moment time.Time) bool {
	return r.rmgr == rmgrTransaction && isPreparedBy(r.info, r.body, moment)
}

// RestorePoint returns what pg_create_restore_point has written. The name is empty for any other record.
func (r Record) RestorePoint() (name string, at time.Time) {
	if data := mainData(r.body); r.rmgr == rmgrXLOG && r.info&infoMask == infoRestorePoint && len(data) > 8 {
		return cString(data[8:]), timestamp(data)
	}
	return "", at
}

func cString(b []byte) string {
	text, _, _ := bytes.Cut(b, []byte{0})
	return string(text)
}

// fields reads a structure from the front. Past its end, it yields nothing and zeros.
type fields []byte

func (f *fields) take(n int) []byte {
	taken := (*f)[:max(0, min(n, len(*f)))]
	*f = (*f)[len(taken):]
	return taken
}

// number reads an unsigned integer of up to four bytes.
func (f *fields) number(size int) int {
	var b [4]byte
	copy(b[:], f.take(size))
	return int(binary.LittleEndian.Uint32(b[:]))
}

// from returns what follows an offset.
func (f fields) from(offset int) *fields {
	f.take(offset)
	return &f
}

// relationFile names the files of a relation. The tablespace is left out: pg_class does not name the default one.
type relationFile struct{ database, node int }

func (f *fields) relationFile() relationFile {
	f.take(4)
	return relationFile{f.number(4), f.number(4)}
}

// blockRef is a page that a record changes.
type blockRef struct {
	file                    relationFile
	fork, page              int
	imageSize, hole, length int // hole is the offset of the unused space that the image omits; length is that of data
	compression             int // of the image; zero: none
	image, data             fields
}

// The flags of a block reference.
const (
	maxBlockID    = 32
	blockForkMask = 0x0F
	blockHasImage = 0x10
	blockSameFile = 0x80
	imageHasHole  = 0x01
)

// blocks appends the record's block references to refs, and returns its main data.
func (r Record) blocks(refs []blockRef) ([]blockRef, fields) {
	f, payload := fields(r.body), 0
	var file relationFile
	for len(f) > payload { // the headers end where only the bytes that they announce are left
		switch id := f.number(1); {
		case id == blockDataShort:
			payload += f.number(1)
		case id == blockDataLong:
			payload += f.number(4)
		case id == blockOrigin:
			f.take(2)
		case id == blockTopXID:
			f.take(4)
		case id > maxBlockID:
			return nil, nil
		default:
			b := f.blockHeader(file, r.major)
			refs, file, payload = append(refs, b), b.file, payload+b.imageSize+b.length
		}
	}
	for i := range refs {
		refs[i].image, refs[i].data = f.take(refs[i].imageSize), f.take(refs[i].length)
	}
	return refs, f
}

func (f *fields) blockHeader(previous relationFile, major int) blockRef {
	flags := f.number(1)
	b := blockRef{file: previous, fork: flags & blockForkMask, length: f.number(2)}
	if flags&blockHasImage != 0 {
		b.imageSize, b.hole = f.number(2), f.number(2)
		info := f.number(1)
		if pgmajors.WALCompressionMethods.In(major) {
			b.compression = info & (imagePGLZ | imageLZ4 | imageZstd)
		} else if info&imageCompressed != 0 {
			b.compression = imagePGLZ
		}
		if b.compression != 0 && info&imageHasHole != 0 {
			f.take(2)
		}
	}
	if flags&blockSameFile == 0 {
		b.file = f.relationFile()
	}
	b.page = f.number(4)
	return b
}
