// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestMarks: no WAL is due early, or much too late, and the marks stay few (PROTOCOL 23.11).
func TestMarks(t *testing.T) {
	const delay = 3600
	var s spoolState
	for second := int64(1); second < 3*delay; second++ {
		s = s.arrived(cluster.LSN(second), time.Unix(second, 0), delay*time.Second)
		due, want := int64(s.due(time.Unix(second-delay, 0))), max(0, second-delay)
		if due > want || due < want-delay/marksPerDelay || len(s.Marks) > marksPerDelay+2 {
			t.Fatalf("after %d s, %d is due, with %d marks", second, due, len(s.Marks))
		}
	}
}

// TestSpool releases WAL to the byte, after a restart too, and none that a failover has abandoned.
func TestSpool(t *testing.T) {
	const size = 1 << 20
	data := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *spool {
		s, err := openSpool(data, size, time.Hour)
		must(err)
		return s
	}
	receive := func(timeline cluster.Timeline, from cluster.LSN, text string) {
		w := segmentWriter{spool: open(), timeline: timeline}
		must(w.Write(from, []byte(text)))
		_, err := w.Flush()
		must(errors.Join(err, w.close()))
	}
	expect := func(timeline cluster.Timeline, at cluster.LSN, want string) {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(data, "pg_wal", wal.SegmentName(timeline, at, size)))
		if got := strings.TrimRight(string(text), "\x00"); got != want || len(text) != size {
			t.Fatalf("pg_wal has %.20q of %d bytes, want %.20q: %v", got, len(text), want, err)
		}
	}
	must(os.Mkdir(filepath.Join(data, "pg_wal"), 0o700))
	must(open().begin(size+5, primary(at(1, 0))))
	whole := strings.Repeat("a", size)
	receive(1, size, whole+"kept, abandoned")
	must(open().release(size + 3))
	expect(1, size, "aaa")

	must(open().follow(3, cluster.History{forkAt(1, 2*size+6)}))
	if marks := open().snapshot().Marks; marks[0].End != 2*size+6 {
		t.Errorf("the next timeline's WAL would be early: %v", marks)
	}
	receive(3, 2*size, "kept, new")
	must(open().drain())
	expect(1, size, whole)
	expect(3, 2*size, "kept, new")
	if newest, err := wal.NewestTimeline(filepath.Join(data, "pg_wal"), 1, size); newest != 3 || open().snapshot().End != 0 {
		t.Errorf("recovery finds timeline %d, or the spool is left: %v", newest, err)
	}
}
