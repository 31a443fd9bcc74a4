// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestHistory(t *testing.T) {
	h, err := ParseHistory(5, []byte("1\t0/3000148\tno recovery target specified\n\n# x\n2\t0/5000000\tx y\n"))
	want := cluster.History{{Timeline: 1, Switch: 0x3000148}, {Timeline: 2, Switch: 0x5000000}}
	if err != nil || !reflect.DeepEqual(h, want) {
		t.Fatal(h, err)
	}
	again, err := ParseHistory(5, FormatHistory(h, "r"))
	if err != nil || !reflect.DeepEqual(again, want) {
		t.Fatal(again, err)
	}
	for _, bad := range []string{"1\n", "x\t0/1\n", "5\t0/1\n", "2\t0/1\n1\t0/2\n", "1\t01\n"} {
		if _, err := ParseHistory(5, []byte(bad)); err == nil {
			t.Errorf("accepted %q", bad)
		}
	}
	for lsn, want := range map[cluster.LSN]cluster.Timeline{1: 1, 0x3000148: 1, 0x3000149: 2, 0x5000000: 2, 0x5000001: 5} {
		if got := TimelineAt(5, h, lsn); got != want {
			t.Errorf("TimelineAt(%s) = %d, want %d", lsn, got, want)
		}
	}
}

func TestStubs(t *testing.T) {
	dir := t.TempDir()
	real := FormatHistory(cluster.History{{Timeline: 1, Switch: 0x100}}, "real")
	if err := os.WriteFile(filepath.Join(dir, HistoryName(3)), real, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := WriteStubs(dir, 1, 6); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(dir, "00000004.history"))
	if err != nil || string(b) != "1\t0/1\tpgquorum stub\n" {
		t.Fatalf("%q %v", b, err)
	}
	if top, err := HighestTimelineSeen(dir); err != nil || top != 5 {
		t.Fatal(top, err)
	}
	if newest, err := NewestTimeline(dir, 1, 0x100); err != nil || newest != 3 {
		t.Fatal(newest, err)
	}
	if newest, err := NewestTimeline(dir, 1, 0x101); err != nil || newest != 1 {
		t.Fatal(newest, err)
	}
	check := func(want ...string) {
		t.Helper()
		names, _ := readNames(dir)
		if slices.Sort(names); !slices.Equal(names, want) {
			t.Fatalf("%q instead of %q", names, want)
		}
	}
	if n, err := StripStubs(dir, 2); err != nil || n != 2 {
		t.Fatal(n, err)
	}
	check("00000002.history", "00000003.history")
	if n, err := StripStubs(dir, 1); err != nil || n != 1 {
		t.Fatal(n, err)
	}
	check("00000003.history")
	if err := errors.Join(WriteStubs(dir, 3, 6), SetStubs(dir, 1, 3)); err != nil {
		t.Fatal(err)
	}
	check("00000002.history", "00000003.history")
	if b, _ := os.ReadFile(filepath.Join(dir, "00000003.history")); string(b) != string(real) {
		t.Fatal("a real history was replaced")
	}
}

func FuzzHistory(f *testing.F) {
	f.Add([]byte("1\t0/3000148\tx\n2\t0/5000000\ty\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := ParseHistory(9, b)
		if err != nil {
			return
		}
		if again, err := ParseHistory(9, FormatHistory(h, "x")); err != nil || !reflect.DeepEqual(again, h) {
			t.Fatal(h, again, err)
		}
	})
}
