// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestEndAtEverySize(t *testing.T) {
	l := newLog(t)
	first := l.base + longHeader
	var ends []cluster.LSN
	for size := recordHeader; len(l.buf) < 5<<19; size += 37 {
		ends = append(ends, l.record(size, 0x10))
	}
	l.write(t)
	p := l.params(first)
	p.RedoPoint = true
	res, err := End(p)
	if err != nil || res.LSN != l.at() || res.Records != len(ends) || res.LastRecord != l.prev {
		t.Fatal(res, err, l.at(), len(ends))
	}
	for i := 0; i < len(ends); i += 11 {
		res, err := End(l.params(ends[i]))
		if err != nil || res.LSN != l.at() || res.Records != len(ends)-1-i {
			t.Fatal(i, res, err)
		}
		p := l.params(ends[i/2])
		p.Limit = ends[i]
		if res, err := End(p); err != nil || res.LSN != ends[i] {
			t.Fatal(i, res, err)
		}
	}
	p.Start += 8
	if _, err := End(p); !errors.Is(err, ErrStart) {
		t.Fatal("walked from inside a record", err)
	}
}

func TestEndTorn(t *testing.T) {
	l := newLog(t)
	start := l.record(100, 0)
	good := l.record(200, 0)
	l.record(30000, 0)
	whole := len(l.buf)
	for _, cut := range []int{whole - 1, whole - 29000, whole - 8000, int(good-l.base) + 8} {
		c := *l
		c.buf = slices.Clone(l.buf[:cut])
		c.write(t)
		if res, err := End(c.params(start)); err != nil || res.LSN != good {
			t.Fatal(cut, res, err)
		}
	}
}

// A recycled segment holds whole records with right checksums; only the link to the record before exposes them.
func TestEndRecycled(t *testing.T) {
	l := newLog(t)
	l.record(100, 0)
	end := l.record(200, 0)
	stale := *l
	stale.buf = slices.Clone(l.buf)
	stale.prev = 0x123450
	stale.record(300, 0)
	stale.write(t)
	for _, start := range []cluster.LSN{end, l.base + longHeader + 104} {
		if res, err := End(l.params(start)); err != nil || res.LSN != end {
			t.Fatal(start, res, err)
		}
	}
	// At the first boundary of a segment the record before may really be gone: unknown, not a guess.
	stale = *newLog(t)
	stale.prev = 0x123450
	stale.record(300, 0)
	stale.write(t)
	if _, err := End(stale.params(stale.base)); !errors.Is(err, ErrStart) {
		t.Fatal(err)
	}
}

func TestEndSwitch(t *testing.T) {
	l := newLog(t)
	start := l.record(100, 0)
	l.record(recordHeader, infoSwitch)
	l.write(t)
	if res, err := End(l.params(start)); err != nil || res.LSN != l.base+l.seg {
		t.Fatal(res, err)
	}
}

// A new timeline's segment that is not filled up to its fork must not hide what the old one holds; one that is must
// win; and what the old one holds beyond the fork is on the old one.
func TestEndTimelines(t *testing.T) {
	old := newLog(t)
	start := old.record(100, 0)
	fork := old.record(5000, 0)
	young := *old
	young.buf = slices.Clone(old.buf)
	young.tli = 4
	beyond := old.record(9000, 0)
	old.write(t)
	p := old.params(start)
	p.Timeline, p.History = 4, cluster.History{{Timeline: 1, Switch: fork}}
	expect := func(name string, tli cluster.Timeline, lsn cluster.LSN) {
		t.Helper()
		if res, err := End(p); err != nil || res.Timeline != tli || res.LSN != lsn {
			t.Fatalf("%s: %v, %v; want %d:%s", name, res, err, tli, lsn)
		}
	}
	expect("old only", 1, beyond)
	short := young
	short.buf = young.buf[:start-young.base]
	short.write(t)
	expect("young not filled to its fork", 1, beyond)
	young.write(t)
	expect("young filled to its fork", 1, beyond)
	next := young.record(64, 0)
	young.write(t)
	expect("young with a record of its own", 4, next)
	p.Start, p.StartIn = beyond, 1
	expect("start beyond the fork", 1, beyond)
}

func FuzzEnd(f *testing.F) {
	l := newLog(f)
	start := l.record(100, 0)
	l.record(9000, 0)
	l.record(50, 0)
	f.Add(l.buf, uint64(start))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, b []byte, start uint64) {
		path := filepath.Join(dir, SegmentName(1, l.base, 1<<20))
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		p := l.params(cluster.LSN(start))
		p.Dir = dir
		p.RedoPoint = start%2 == 0
		if res, err := End(p); err == nil && res.LSN < cluster.LSN(start) {
			t.Fatal(res)
		}
	})
}

func BenchmarkEnd(b *testing.B) {
	l := newLog(b)
	for len(l.buf) < 1<<20-4096 {
		l.record(120, 0)
	}
	l.write(b)
	p := l.params(l.base + longHeader)
	p.RedoPoint = true
	b.SetBytes(int64(len(l.buf)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := End(p); err != nil {
			b.Fatal(err)
		}
	}
}
