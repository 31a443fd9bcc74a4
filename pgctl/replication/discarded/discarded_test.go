// SPDX-License-Identifier: Apache-2.0

package discarded

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// dump is the output of pg_waldump 17, with some lines from 15.
const dump = `rmgr: XLOG        len (rec/tot):     49/  8241, tx:          0, lsn: 0/01000028, prev 0/00FFFFB8, desc: FPI_FOR_HINT , blkref #0: rel 1663/5/2608 blk 4 FPW
rmgr: Heap        len (rec/tot):     59/    59, tx:        740, lsn: 0/01000100, prev 0/01000028, desc: INSERT off: 5, flags: 0x00, blkref #0: rel 1663/5/16390 blk 7
rmgr: Transaction len (rec/tot):     34/    34, tx:        740, lsn: 0/01000180, prev 0/01000100, desc: COMMIT 2026-12-23 17:05:11.000001 UTC
rmgr: Heap        len (rec/tot):     59/    59, tx:        741, lsn: 0/01000200, prev 0/01000180, desc: INSERT+INIT off: 1, flags: 0x00, blkref #0: rel 1663/5/16390 blk 8
rmgr: Heap        len (rec/tot):     59/    59, tx:        742, lsn: 0/01000300, prev 0/01000200, desc: INSERT off 2 flags 0x00, blkref #0: rel 1663/5/16390 blk 8
rmgr: Btree       len (rec/tot):     64/    64, tx:        742, lsn: 0/01000380, prev 0/01000300, desc: INSERT_LEAF off: 5, blkref #0: rel 1663/5/16395 blk 1
rmgr: Heap        len (rec/tot):     59/    59, tx:        743, lsn: 0/01000400, prev 0/01000380, desc: INSERT off: 3, flags: 0x00, blkref #0: rel 1663/5/16390 blk 8
rmgr: Transaction len (rec/tot):     34/    34, tx:        743, lsn: 0/01000480, prev 0/01000400, desc: ABORT 2026-12-23 17:05:12.000001 UTC
rmgr: Transaction len (rec/tot):     34/    34, tx:        741, lsn: 0/01000500, prev 0/01000480, desc: COMMIT 2026-12-23 17:05:12.000002 UTC; subxacts: 742; inval msgs: catcache 55
rmgr: Heap2       len (rec/tot):   3259/  3259, tx:        744, lsn: 0/01000600, prev 0/01000500, desc: MULTI_INSERT+INIT ntuples: 226, flags: 0x02, blkref #0: rel 1663/5/16400 blk 0
rmgr: Heap2       len (rec/tot):   3259/  3259, tx:        744, lsn: 0/01001300, prev 0/01000600, desc: MULTI_INSERT 4 tuples flags 0x02, blkref #0: rel 1663/5/16400 blk 1
rmgr: Heap        len (rec/tot):     72/    72, tx:        744, lsn: 0/01002000, prev 0/01001300, desc: HOT_UPDATE old_xmax: 744, old_off: 1, old_infobits: [], flags: 0x20, new_xmax: 0, new_off: 3, blkref #0: rel 1663/5/1259 blk 0 FPW
rmgr: Heap        len (rec/tot):     54/    54, tx:        744, lsn: 0/01002100, prev 0/01002000, desc: LOCK xmax: 744, off: 2, infobits: [LOCK_ONLY, EXCL_LOCK], flags: 0x00, blkref #0: rel 1663/5/16390 blk 0
rmgr: Transaction len (rec/tot):     54/    54, tx:        744, lsn: 0/01002200, prev 0/01002100, desc: PREPARE gid x: 2026-12-23 17:05:12.000003 UTC
rmgr: Transaction len (rec/tot):     54/    54, tx:          0, lsn: 0/01002300, prev 0/01002200, desc: COMMIT_PREPARED 744: 2026-12-23 17:05:13.000003 UTC
rmgr: Heap        len (rec/tot):     54/    54, tx:        745, lsn: 0/01002400, prev 0/01002300, desc: DELETE xmax: 745, off: 2, infobits: [KEYS_UPDATED], flags: 0x00, blkref #0: rel 1663/5/16390 blk 0
rmgr: LogicalMessage len (rec/tot):  59/    59, tx:        746, lsn: 0/01002500, prev 0/01002400, desc: MESSAGE transactional, prefix "pgquorum"; payload (7 bytes): 62 61 72
rmgr: Transaction len (rec/tot):     34/    34, tx:        746, lsn: 0/01002600, prev 0/01002500, desc: COMMIT 2026-12-23 17:05:14.000001 UTC`

// TestCount: only transactions that committed after the fork count, with their subtransactions, in any version's
// format.
func TestCount(t *testing.T) {
	c := NewCounter(0x1000190)
	if from := c.Start(1 << 20); from != 0x1000000 {
		t.Errorf("it begins at %s", from)
	}
	for line := range strings.Lines(dump) {
		c.AddLine(strings.TrimSuffix(line, "\n"))
	}
	var s Summary
	c.Summarize(&s)
	if err := c.ReadTables(5, "", t.TempDir(), &s); err != nil {
		t.Fatal(err)
	}
	want := Summary{
		Transactions: 2, First: "2026-12-23 17:05:12.000002 UTC", Last: "2026-12-23 17:05:13.000003 UTC", Schema: true,
		Tables: []Table{{Inserted: 230}, {Inserted: 2}},
	}
	if !reflect.DeepEqual(s, want) {
		t.Errorf("got %+v", s)
	}
	if !reflect.DeepEqual(c.ids, []uint32{742, 741, 744}) || len(c.Databases()) != 1 {
		t.Errorf("transactions %v, databases %v", c.ids, c.Databases())
	}
}

// TestNames: a summary names a bounded number of tables, and rows only if their file is complete.
func TestNames(t *testing.T) {
	dir, c := t.TempDir(), NewCounter(0)
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for node := range uint32(maxTables + 3) {
		c.tables[relation{1663, 5, 20000 + node}] = &changes{inserted: 1000 - int(node)}
	}
	write("names.json", `[{"space":1663,"node":20000,"name":"public.\"a/b\"","kind":"r"},{"space":1663,"node":20001,"name":"public.half","kind":"r"},
		{"space":1663,"node":20002,"name":"pg_toast.pg_toast_1","kind":"t"},{"space":1663,"node":20003,"name":"public.none","kind":"r"}]`)
	write("1663-20000.csv", "x\n1\n")
	write("1663-20000.csv.rows", "1\n")
	write("1663-20001.csv", "x\n1")
	write("1663-20003.csv", "x\n")
	write("1663-20003.csv.rows", "0\n")
	var s Summary
	if err := c.ReadTables(5, "shop", dir, &s); err != nil {
		t.Fatal(err)
	}
	if len(s.Tables) != maxTables || s.Others != 2 || s.Tables[0].File != "shop.public.a_b.csv" || s.Tables[1].File != "" || s.Tables[2].Name != "public.none" {
		t.Errorf("%+v", s)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*")); len(left) != 1 {
		t.Errorf("files: %q", left)
	}
	s.Dir = filepath.Join(dir, "1-A")
	if err := os.Mkdir(s.Dir, 0o700); err != nil || s.Saved() {
		t.Fatal(err)
	}
	if err := s.Save(); err != nil || !s.Saved() {
		t.Fatal(err)
	}
	write("1-A/other", "")
	if all := Load(dir); len(all) != 1 || !reflect.DeepEqual(all[0], s) {
		t.Errorf("loaded %+v", all)
	}
}

// TestFileNames: an operator pastes the name of a file into a shell.
func TestFileNames(t *testing.T) {
	if got := strings.Map(safeFileRune, "shop.public.\"Bücher_2 $(id);`id`\n/\""); got != "shop.public.Bücher_2___id___id___" {
		t.Error(got)
	}
}
