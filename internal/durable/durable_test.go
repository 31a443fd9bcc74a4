// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

func TestWriteFileReplacesWhole(t *testing.T) {
	path := filepath.Join(t.TempDir(), "boot")
	if err := os.WriteFile(path+tempSuffix, []byte("left over from a crash, and longer"), 0o400); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1\n", "23\n", ""} {
		if err := WriteFile(path, []byte(want)); err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(path)
		if err != nil || string(got) != want {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
	}
	if _, err := os.Stat(path + tempSuffix); !os.IsNotExist(err) {
		t.Fatalf("temporary file left: %v", err)
	}
}

func TestWriteFileKeepsOldOnError(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "boot")
	if err := WriteFile(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(path+tempSuffix, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := WriteFile(path, []byte("new")); err == nil {
		t.Fatal("no error")
	}
	if got, _ := os.ReadFile(path); string(got) != "old" {
		t.Fatalf("got %q", got)
	}
}

func TestMkdirAndRemove(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	for range 2 {
		if err := Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if info, _ := os.Stat(dir); info.Mode().Perm() != 0o700 {
		t.Fatalf("mode %v", info.Mode())
	}
	for range 2 {
		if err := Remove(dir); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(filepath.Dir(dir), "f")
	if err := WriteFile(file, nil); err != nil {
		t.Fatal(err)
	}
	if err := Mkdir(file, 0o700); err == nil {
		t.Fatal("made a directory over a file")
	}
}

func TestReplace(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	for _, want := range []string{"one", "two"} {
		if err := Replace(path, []byte(want)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%q, %v, want %q", got, err, want)
		}
	}
}

// TestNoNewFile: from the second write on, Rewrite and Replace reuse the blocks of their two files, so that they need
// no free space on a full disk. TestContractFullDisk shows it on one.
func TestNoNewFile(t *testing.T) {
	for name, write := range map[string]func(string, []byte) error{tempSuffix: Rewrite, ".new": Replace} {
		path := filepath.Join(t.TempDir(), "f")
		var two [2]os.FileInfo
		for i, want := range []string{"one", "the second", "3", "", "fifth"} {
			if err := write(path, []byte(want)); err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				t.Errorf("%q, %v, want %q", got, err, want)
			}
			f, err := os.Open(path) // a file that is open leaves its number to no other one
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			now, err := f.Stat()
			if err != nil {
				t.Fatal(err)
			}
			if i > 1 && !os.SameFile(now, two[i%2]) {
				t.Errorf("%s: write %d made a new file", name, i)
			}
			two[i%2] = now
		}
	}
}

// TestMove also moves between volumes.
func TestMove(t *testing.T) {
	elsewhere, err := os.MkdirTemp("/dev/shm", "pgquorum")
	if err != nil {
		needs.Missing(t, "there is no second volume: %v", err)
	}
	defer os.RemoveAll(elsewhere)
	from := filepath.Join(t.TempDir(), "a")
	for _, to := range []string{from + "b", filepath.Join(elsewhere, "c")} {
		if err := os.WriteFile(from, []byte("content"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Move(from, to); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(to)
		if _, gone := os.Stat(from); err != nil || string(text) != "content" || !os.IsNotExist(gone) {
			t.Errorf("%s: %q, %v, %v", to, text, err, gone)
		}
	}
}
