// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"path"
	"strconv"
	"strings"
)

// A restore needs disk space for the base backup and for what the replayed WAL adds to it, which the size of that WAL
// does not tell. So the sizes of all relations are followed here without a server: one grows to the highest block that
// a record touches, and shrinks when it is truncated or dropped.

// Growth follows how the replay of consecutive records changes the size of a data directory. It counts the pages of tables and
// indexes, but no database that is created as a copy of files. The zero value is ready.
type Growth struct {
	Bytes int64 // negative if more was removed than added
	Peak  int64 // the highest that Bytes has been

	sizes map[relationFile]int64
	refs  []blockRef
}

const (
	rmgrStorage   = 2
	rmgrDatabase  = 4
	infoTruncate  = 0x20
	truncatesMain = 1 // a flag of a truncation
)

// AddFile takes a file that exists before the first record, by its path in the data directory.
func (g *Growth) AddFile(name string, size int64) {
	dir, file := path.Split(name)
	number, _, _ := strings.Cut(file, ".") // a large relation has several files
	node, err := strconv.Atoi(number)
	if err != nil {
		return
	}
	database, err := strconv.Atoi(path.Base(dir))
	if err != nil && dir != "global/" {
		return
	}
	if g.sizes == nil {
		g.sizes = map[relationFile]int64{}
	}
	g.sizes[relationFile{database, node}] += size
}

// Read takes the next record.
func (g *Growth) Read(r Record) {
	if g.sizes == nil {
		g.sizes = map[relationFile]int64{}
	}
	var main fields
	g.refs, main = r.blocks(g.refs[:0])
	for _, b := range g.refs {
		if end := int64(b.page+1) * pageSize; b.fork == 0 && end > g.sizes[b.file] {
			g.resize(b.file, end)
		}
	}
	switch {
	case r.rmgr == rmgrTransaction:
		for _, file := range r.transactionEnd().removedFiles {
			g.resize(file, 0)
		}
	case r.rmgr == rmgrStorage && r.info&infoMask == infoTruncate:
		pages, file, flags := main.number(4), main.relationFile(), main.number(4)
		if flags&truncatesMain != 0 {
			g.resize(file, int64(pages)*pageSize)
		}
	case r.rmgr == rmgrDatabase: // both the creation and the removal of a database delete what is in its directory
		g.removeDatabase(main.number(4))
	}
}

func (g *Growth) removeDatabase(oid int) {
	for file := range g.sizes {
		if file.database == oid {
			g.resize(file, 0)
		}
	}
}

func (g *Growth) resize(file relationFile, size int64) {
	g.Bytes += size - g.sizes[file]
	g.Peak = max(g.Peak, g.Bytes)
	if size == 0 {
		delete(g.sizes, file)
		return
	}
	g.sizes[file] = size
}
