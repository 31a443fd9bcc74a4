// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestUnreadRecordStays: a record that was too long to be read may be a PREPARE, which Postgres reads at the end of recovery.
// Records after the target free nothing.
func TestUnreadRecordStays(t *testing.T) {
	dir := t.TempDir()
	w := newReplayedWAL(dir, lineage{Timeline: 1, segmentSize: 100}, 110, 710)
	for n, name := range strings.Split("012345678", "") {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		w.add(name, uint64(n))
	}
	for _, r := range []wal.Record{
		{Previous: 90, Start: 110, End: 250},
		{Previous: 250, Start: 450, End: 710}, // the one at 250 is left out
		{Previous: 450, Start: 710, End: 810},
		{Previous: 710, Start: 810, End: 820},
	} {
		w.read(r)
	}
	expect := func(err error, want string) {
		t.Helper()
		left := ""
		files, _ := os.ReadDir(dir)
		for _, f := range files {
			left += f.Name()
		}
		if err != nil || left != want {
			t.Errorf("the segments %s are left, want %s: %v", left, want, err)
		}
	}
	expect(w.removePassed(), "23478")
	expect(w.finish(), "78")
}
