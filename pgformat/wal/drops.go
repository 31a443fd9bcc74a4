// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// To undo a mistaken DROP TABLE or TRUNCATE, a user needs to know which commit it was. The WAL has no statements, but a
// commit record lists the files that it removes. To name those, this file follows the changes of pg_class, pg_namespace
// and pg_database in the WAL, and decodes their rows from full-page images, inserts and updates. It needs no server.
// The numbers below are those of PostgreSQL's heap pages and heap records.
//
// A value of type fields is read from the front: number and take consume bytes, and from returns what follows an
// offset.

// Drop is a commit that has dropped or truncated tables.
type Drop struct {
	Database uint32   // its OID
	Tables   []string // sorted, and without their schemas
	Unnamed  int      // further relations, which may also be indexes, or the former files of rewritten tables

	DatabaseName string  // empty: unknown
	Qualified    []Table // Tables with their schemas, sorted
	Encoding     int     // of the names of schemas and tables, as in pg_database; zero, which is SQL_ASCII, if unknown
}

// Table names a table. Its JSON is output of pgquorum backups --drops --json.
type Table struct {
	Schema string `json:"schema,omitempty"` // empty: unknown
	Name   string `json:"name"`
}

// DropFinder finds drops in consecutive records. A commit lists only the files that it removes. Their names come from
// catalogs, whose pages are in the WAL in full when they first change after a checkpoint. The zero value is ready.
type DropFinder struct {
	// DataDir may be a data directory of the same system. It names the schemas and databases that have not changed lately.
	DataDir string
	// ReadCatalog, if set, takes the place of DataDir. It returns a file by its path there, or nil.
	ReadCatalog func(path string) []byte

	rows      map[rowID][]byte          // the catalog rows seen so far, because an update logs only what differs
	tables    map[relationFile]classRow // what pg_class says about each file
	names     map[objectID]string       // of schemas and databases
	encodings map[int]int               // by the OID of the database
	refs      []blockRef                // reused for each record
}

type rowID struct {
	catalog    relationFile
	page, item int
}

type objectID struct {
	catalog relationFile
	oid     int
}

type classRow struct {
	name   string // empty for a relation that is no user's table
	schema int
}

const (
	rmgrHeap      = 10
	infoHeapMask  = 0x70
	infoInsert    = 0x00
	infoUpdate    = 0x20
	infoHotUpdate = 0x40
	updatePrefix  = 0x20 // flags of an update
	updateSuffix  = 0x40

	pageLower   = 12 // offsets in a page
	pageItems   = 24
	tupleXmax   = 4 // in a tuple
	tupleOffset = 22
	tupleHeader = 23

	classFile     = 1259 // the files of catalogs, until a VACUUM FULL
	databaseFile  = 1262
	namespaceFile = 2615

	rowName          = 4 // offsets in their rows, which begin with the OID
	rowNameEnd       = 68
	classSchema      = 68
	classType        = 72
	classNode        = 88
	databaseEncoding = 72
)

// Read takes the next record, and reports whether it is a drop.
func (d *DropFinder) Read(r Record) (Drop, bool) {
	if d.rows == nil {
		d.rows, d.tables, d.names = map[rowID][]byte{}, map[relationFile]classRow{}, map[objectID]string{}
		d.encodings = map[int]int{}
	}
	if _, commits := r.Commit(); commits {
		return d.readCommit(r)
	}
	var main fields
	d.refs, main = r.blocks(d.refs[:0])
	for i, b := range d.refs {
		if !slices.Contains([]int{classFile, databaseFile, namespaceFile}, b.file.node) || b.fork != 0 {
			continue
		}
		if len(b.image) > 0 {
			eachRow(b.fullPage(), func(item int, row fields, current bool) { d.learn(rowID{b.file, b.page, item}, row, current) })
		} else if i == 0 && r.rmgr == rmgrHeap && len(b.data) > 0 {
			d.readChange(r.info&infoHeapMask, b, main)
		}
	}
	return Drop{}, false
}

func (d *DropFinder) readCommit(r Record) (drop Drop, found bool) {
	files := r.transactionEnd().removedFiles
	if len(files) == 0 {
		return drop, false
	}
	for _, file := range files {
		drop.Database = uint32(file.database)
		if table, known := d.tables[file]; !known {
			drop.Unnamed++
		} else if table.name != "" {
			schema := d.name(objectID{relationFile{file.database, namespaceFile}, table.schema})
			drop.Tables, drop.Qualified = append(drop.Tables, table.name), append(drop.Qualified, Table{schema, table.name})
		}
		delete(d.tables, file)
	}
	slices.Sort(drop.Tables)
	slices.SortFunc(drop.Qualified, func(a, b Table) int { return cmp.Or(cmp.Compare(a.Schema, b.Schema), cmp.Compare(a.Name, b.Name)) })
	drop.Tables, drop.Qualified = slices.Compact(drop.Tables), slices.Compact(drop.Qualified)
	drop.DatabaseName = d.name(objectID{relationFile{0, databaseFile}, int(drop.Database)})
	drop.Encoding = d.encodings[int(drop.Database)]
	return drop, len(drop.Tables)+drop.Unnamed > 0
}

// name returns that of a schema or database. Whatever the WAL has not shown was on disk at the last checkpoint.
func (d *DropFinder) name(id objectID) string {
	if name, known := d.names[id]; known {
		return name
	}
	dir := "global"
	if id.catalog.database != 0 {
		dir = fmt.Sprint("base/", id.catalog.database)
	}
	d.names[id] = ""
	catalog := d.readCatalog(fmt.Sprint(dir, "/", id.catalog.node))
	for page := range slices.Chunk(catalog, pageSize) {
		eachRow(page, func(_ int, row fields, current bool) {
			if len(row) >= rowNameEnd && row.from(0).number(4) == id.oid {
				d.learnName(id.catalog, row, current)
			}
		})
	}
	return d.names[id]
}

// learnName records the row of a schema or database.
func (d *DropFinder) learnName(catalog relationFile, row fields, current bool) {
	id := objectID{catalog, row.from(0).number(4)}
	if !current && d.names[id] != "" {
		return
	}
	d.names[id] = cString(row[rowName:])
	if catalog.node == databaseFile {
		d.encodings[id.oid] = row.from(databaseEncoding).number(4)
	}
}

func (d *DropFinder) readCatalog(path string) (content []byte) {
	if d.ReadCatalog != nil {
		return d.ReadCatalog(path)
	}
	if d.DataDir != "" {
		content, _ = os.ReadFile(filepath.Join(d.DataDir, path)) // its database may be gone
	}
	return content
}

// eachRow visits the rows of a heap page. A current one has been neither updated nor deleted.
func eachRow(page fields, visit func(item int, row fields, current bool)) {
	items := page.from(pageItems)
	for item := 1; item <= (page.from(pageLower).number(2)-pageItems)/4; item++ {
		pointer := items.number(4) // 15 bits of offset, 2 of state and 15 of length
		tuple := fields(page.from(pointer & 0x7FFF).take(pointer >> 17))
		visit(item, *tuple.from(tuple.from(tupleOffset).number(1)), tuple.from(tupleXmax).number(4) == 0)
	}
}

// readChange rebuilds the row that a heap insert or update has written. main is xl_heap_insert or xl_heap_update, with
// the item numbers. An update may leave out a prefix and a suffix that the row shares with its old version.
func (d *DropFinder) readChange(op byte, b blockRef, main fields) {
	var prefix, suffix, item int
	var old []byte
	switch op {
	case infoInsert:
		item = main.number(2)
	case infoUpdate, infoHotUpdate:
		old, item = d.rows[rowID{b.file, b.page, main.from(4).number(2)}], main.from(12).number(2)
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
	// Skip xl_heap_header, whose last byte is t_hoff, and then the null bitmap and padding up to that offset.
	b.data.take(4)
	b.data.take(b.data.number(1) - tupleHeader)
	var row []byte
	if prefix+suffix <= len(old) {
		row = slices.Concat(old[:prefix], b.data, old[len(old)-suffix:])
	}
	d.learn(rowID{b.file, b.page, item}, row, true)
}

// internalTable also matches the table that is left with the old files after a rewrite, such as VACUUM FULL.
var internalTable = regexp.MustCompile(`^pg_(temp|toast)_\d+$`)

// learn records a row of a catalog. One that is not current may have an earlier name.
func (d *DropFinder) learn(id rowID, row fields, current bool) {
	if len(row) < rowNameEnd {
		delete(d.rows, id)
		return
	}
	d.rows[id] = bytes.Clone(row)
	if id.catalog.node != classFile {
		d.learnName(id.catalog, row, current)
		return
	}
	name := cString(row[rowName:])
	if row.from(classType).number(4) == 0 || internalTable.MatchString(name) { // indexes and sequences have no row type
		name = ""
	}
	file := relationFile{id.catalog.database, row.from(classNode).number(4)}
	if _, known := d.tables[file]; current || !known {
		d.tables[file] = classRow{name, row.from(classSchema).number(4)}
	}
}
