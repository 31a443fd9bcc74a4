// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestInPlaceTablespaceEdits: wherever the record lies, also across pages and files, it is valid afterwards and names
// no directory.
func TestInPlaceTablespaceEdits(t *testing.T) {
	const path = "/mnt/fast"
	body := append([]byte{blockDataShort, byte(4 + len(path) + 1), 7, 0, 0, 0}, path+"\x00"...)
	for i := range 40 { // it begins up to 160 bytes before the end of a page, which may end the file
		l := newLog(t)
		edge := l.base + l.seg - cluster.LSN(i%2)*pageSize
		for l.at()+pageSize < edge {
			l.record(4096, 0)
		}
		l.record(int(edge-l.at())-i/2*alignment, 0)
		l.put(rmgrTablespace, infoCreateTablespace, body)
		end := l.record(500, 0)
		l.write(t)
		p := l.params(l.base + longHeader)
		p.RedoPoint = true
		if got, err := End(p); err != nil || got.LSN != end || len(got.Tablespaces) != 1 || got.Tablespaces[0].Path != path {
			t.Fatalf("%d: %+v, %v", i, got, err)
		}
		edits := 0
		for file := l.base; file < l.at(); file += l.seg {
			q := p
			q.Start = file
			list, err := InPlaceTablespaceEdits(q)
			if err != nil {
				t.Fatal(err)
			}
			edits += len(list)
			for _, e := range list {
				l.edit(t, e)
			}
		}
		if got, err := End(p); err != nil || edits != 2 || got.LSN != end || len(got.Tablespaces) != 1 || got.Tablespaces[0] != (Tablespace{OID: 7}) {
			t.Fatalf("%d: %d edits, %+v, %v", i, edits, got, err)
		}
	}
	if got := recordByteLSN(pageSize-8, 8+pageSize-shortHeader, 1<<20); got != 2*pageSize+shortHeader {
		t.Errorf("a byte two pages further is at %s", got)
	}
}

func (l *logBuilder) edit(t *testing.T, e Edit) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(l.dir, SegmentName(l.tli, e.At, uint32(l.seg))), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(e.Bytes, int64(e.At%l.seg)); err != nil {
		t.Fatal(err)
	}
}
