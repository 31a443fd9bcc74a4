// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"regexp"
	"slices"
)

// Drop is a commit that has dropped or truncated tables.
type Drop struct {
	Database uint32   // its OID
	Tables   []string // sorted, and without their schemas
	Unnamed  int      // further relations, which may also be indexes, or the former files of rewritten tables
}

// DropFinder finds drops in consecutive records. A commit lists only the files that it removes. Their names come from
// pg_class, whose pages are in the WAL in full when they first change after a checkpoint. The zero value is ready.
type DropFinder struct {
	rows   map[rowID][]byte        // of pg_class: an update logs only what differs
	tables map[relationFile]string // empty for a relation that is no user's table
	refs   []blockRef
}

type rowID struct{ database, page, item int }

const (
	rmgrHeap      = 10
	infoHeapMask  = 0x70
	infoInsert    = 0x00
	infoUpdate    = 0x20
	infoHotUpdate = 0x40
	updatePrefix  = 0x20 // flags of an update
	updateSuffix  = 0x40

	infoHasXinfo  = 0x80 // a commit says which of these parts it has
	xinfoDatabase = 1
	xinfoSubxacts = 2
	xinfoFiles    = 4

	pageLower   = 12 // offsets in a page
	pageItems   = 24
	tupleXmax   = 4 // in a tuple
	tupleOffset = 22
	tupleHeader = 23

	classFile = 1259 // until a VACUUM FULL of pg_class
	className = 4    // offsets in its rows
	classType = 72
	classNode = 88
)

// Read takes the next record, and reports whether it is a drop.
func (d *DropFinder) Read(r Record) (Drop, bool) {
	if d.rows == nil {
		d.rows, d.tables = map[rowID][]byte{}, map[relationFile]string{}
	}
	if _, commits := r.Commit(); commits {
		return d.readCommit(r)
	}
	var main fields
	d.refs, main = r.blocks(d.refs[:0])
	for i, b := range d.refs {
		if b.file.node != classFile || b.fork != 0 {
			continue
		}
		if len(b.image) > 0 && !b.compressed {
			d.readPage(b)
		} else if i == 0 && r.rmgr == rmgrHeap && len(b.data) > 0 {
			d.readChange(r.info&infoHeapMask, b, main)
		}
	}
	return Drop{}, false
}

func (d *DropFinder) readCommit(r Record) (drop Drop, found bool) {
	data := fields(mainData(r.body)).from(8)
	parts := data.number(4)
	if r.info&infoHasXinfo == 0 || parts&xinfoFiles == 0 {
		return drop, false
	}
	if parts&xinfoDatabase != 0 {
		data.take(8)
	}
	if parts&xinfoSubxacts != 0 {
		data.take(4 * data.number(4))
	}
	for n := data.number(4); n > 0 && len(*data) > 0; n-- {
		file := data.relationFile()
		drop.Database = uint32(file.database)
		if name, known := d.tables[file]; !known {
			drop.Unnamed++
		} else if name != "" {
			drop.Tables = append(drop.Tables, name)
		}
		delete(d.tables, file)
	}
	slices.Sort(drop.Tables)
	drop.Tables = slices.Compact(drop.Tables)
	return drop, len(drop.Tables)+drop.Unnamed > 0
}

func (d *DropFinder) readPage(b blockRef) {
	page := make(fields, pageSize)
	copy(page, b.image.take(b.hole))
	copy(*page.from(pageSize - len(b.image)), b.image)
	items := page.from(pageItems)
	for item := 1; item <= (page.from(pageLower).number(2)-pageItems)/4; item++ {
		pointer := items.number(4) // 15 bits of offset, 2 of state and 15 of length
		tuple := fields(page.from(pointer & 0x7FFF).take(pointer >> 17))
		d.learn(rowID{b.file.database, b.page, item}, *tuple.from(tuple.from(tupleOffset).number(1)), tuple.from(tupleXmax).number(4) == 0)
	}
}

func (d *DropFinder) readChange(op byte, b blockRef, main fields) {
	var prefix, suffix, item int
	var old []byte
	switch op {
	case infoInsert:
		item = main.number(2)
	case infoUpdate, infoHotUpdate:
		old, item = d.rows[rowID{b.file.database, b.page, main.from(4).number(2)}], main.from(12).number(2)
		flags := main.from(7).number(1)
		if flags&updatePrefix != 0 {
			prefix = b.data.number(2)
		}
		if flags&updateSuffix != 0 {
			suffix = b.data.number(2)
		}
	default:
		return
	}
	b.data.take(4)
	b.data.take(b.data.number(1) - tupleHeader)
	var row []byte
	if prefix+suffix <= len(old) {
		row = slices.Concat(old[:prefix], b.data, old[len(old)-suffix:])
	}
	d.learn(rowID{b.file.database, b.page, item}, row, true)
}

// internalTable also matches the table that is left with the old files after a rewrite, such as VACUUM FULL.
var internalTable = regexp.MustCompile(`^pg_(temp|toast)_\d+$`)

// learn records a row of pg_class. One that is not current may have an earlier name of its relation.
func (d *DropFinder) learn(id rowID, row fields, current bool) {
	if len(row) < classNode+4 {
		delete(d.rows, id)
		return
	}
	d.rows[id] = bytes.Clone(row)
	file, name := relationFile{id.database, row.from(classNode).number(4)}, cString(row[className:])
	if row.from(classType).number(4) == 0 || internalTable.MatchString(name) { // indexes and sequences have no row type
		name = ""
	}
	if _, known := d.tables[file]; current || !known {
		d.tables[file] = name
	}
}
