// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestFindCorruption: corruption is found in the segment in which its record begins, and no valid end of WAL is taken
// for it.
func TestFindCorruption(t *testing.T) {
	const file = 1 << 20
	for _, c := range []struct {
		name   string
		change func(l *logBuilder) // the first segment is complete, and the second one is partial
		want   [2]bool
	}{
		{"none", func(*logBuilder) {}, [2]bool{}},
		{"the WAL ends in a record", func(l *logBuilder) { l.buf = l.buf[:file+3*pageSize] }, [2]bool{}},
		{"it ends in the record that both files have", func(l *logBuilder) { l.buf = l.buf[:file+pageSize] }, [2]bool{}},
		{"a crash tore that record", func(l *logBuilder) {
			l.buf, l.prev = l.buf[:file+pageSize], cluster.LSN(binary.LittleEndian.Uint64(l.buf[file-4000+8:]))
			l.pageHeader(0)
			l.buf[file+pageSize+2] |= flagOverwrite
			for range 20 {
				l.record(1000, 0)
			}
		}, [2]bool{}},
		{"a byte", func(l *logBuilder) { l.buf[file/2+100]++ }, [2]bool{true, false}},
		{"zeros up to the end", func(l *logBuilder) { clear(l.buf[file/2 : file]) }, [2]bool{true, false}},
		{"a byte in the record that both files have", func(l *logBuilder) { l.buf[file+100]++ }, [2]bool{true, false}},
		{"a byte in the unfinished file", func(l *logBuilder) { l.buf[file+3*pageSize+100]++ }, [2]bool{false, true}},
		{"the unfinished file has only zeros", func(l *logBuilder) { clear(l.buf[file:]) }, [2]bool{false, true}},
	} {
		l := newLog(t)
		for len(l.buf) < file-pageSize {
			l.record(1000, 0)
		}
		l.record(file-4000-len(l.buf), 0)
		l.record(4000+2*pageSize, 0)
		for range 20 {
			l.record(1000, 0)
		}
		c.change(l)
		l.write(t)
		for i, want := range c.want {
			if at, err := FindCorruption(l.params(l.base+cluster.LSN(i*file)), i == 0); err != nil || (at != 0) != want {
				t.Errorf("%s, file %d: %s, %v", c.name, i, at, err)
			}
		}
	}
}

// TestForkAfterTornRecord: the file in which a timeline begins starts with the rest of a record that a crash has
// torn. It is not foreign.
func TestForkAfterTornRecord(t *testing.T) {
	const file = 1 << 20
	l := newLog(t)
	for len(l.buf) < file-pageSize {
		l.record(1000, 0)
	}
	prev := l.prev
	l.record(4*pageSize, 0)
	l.buf, l.prev = l.buf[:file+pageSize], prev
	l.pageHeader(0)
	l.buf[file+pageSize+2] |= flagOverwrite
	for range 50 {
		l.record(1000, 0)
	}
	h := cluster.History{{Timeline: 1, Switch: l.at()}}
	l.tli, l.buf, l.base = 2, l.buf[file:], l.base+file
	l.write(t)
	if moved, err := MoveForeignAside(l.dir, t.TempDir(), 2, h, file); err != nil || len(moved) > 0 {
		t.Error(moved, err)
	}
}

// TestSwitchInTwoFiles: the rest of a file in which a switch ends is empty, and that is not corruption.
func TestSwitchInTwoFiles(t *testing.T) {
	const file = 1 << 20
	l := newLog(t)
	for len(l.buf) < file-pageSize {
		l.record(1000, 0)
	}
	l.record(file-8-len(l.buf), 0)
	l.record(recordHeader, infoSwitch)
	l.write(t)
	if at, err := FindCorruption(l.params(l.base+file), true); err != nil || at != 0 {
		t.Errorf("%s, %v", at, err)
	}
}
