// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// listTree are all files and directories below a directory, also the hidden ones.
func listTree(t *testing.T, top string) string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(top, func(path string, _ fs.DirEntry, err error) error {
		if path != top {
			out = append(out, strings.TrimPrefix(path, top+"/"))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(out, " ")
}

func TestDirectoryIsNotMounted(t *testing.T) {
	top := filepath.Join(t.TempDir(), "share")
	b := open(t, "file://"+top, Credentials{})
	_, listErr := b.List(t.Context(), "")
	_, headErr := b.Head(t.Context(), "a")
	_, _, getErr := b.Get(t.Context(), "a")
	for _, err := range []error{b.Put(t.Context(), "a", strings.NewReader("x"), Options{}), listErr, headErr, getErr, b.Delete(t.Context(), "a")} {
		if err == nil || !strings.Contains(err.Error(), top+" does not exist or is not mounted") || errors.Is(err, ErrNotFound) {
			t.Errorf("got %v", err)
		}
	}
}

// TestCrash: files left by a crash are never listed, and are removed once no writer can still own them.
func TestCrash(t *testing.T) {
	top := t.TempDir()
	b := open(t, "file://"+top, Credentials{})
	if err := os.MkdirAll(filepath.Join(top, tempDir), 0o700); err != nil {
		t.Fatal(err)
	}
	long := time.Now().Add(-abandonedAfter - time.Hour)
	for name, modified := range map[string]time.Time{"1": long, "2": time.Now()} {
		path := filepath.Join(top, tempDir, name)
		if err := errors.Join(os.WriteFile(path, []byte("half"), 0o600), os.Chtimes(path, long, modified)); err != nil {
			t.Fatal(err)
		}
	}
	if got := listKeys(t, b, ""); got != "" {
		t.Errorf("objects: %s", got)
	}
	put(t, b, "wal/a", "x", Options{})
	if got := listTree(t, top); got != ".unfinished .unfinished/2 wal wal/a" {
		t.Errorf("files: %s", got)
	}
	// A crash between the sum and the object.
	stale := filepath.Join(top, "wal", ".b.12ab.sum")
	if err := errors.Join(os.WriteFile(stale, []byte("1"), 0o600), os.Chtimes(stale, long, long)); err != nil {
		t.Fatal(err)
	}
	put(t, b, "wal/b", "x", Options{})
	if _, info := read(t, b, "wal/b"); info.Sum != "" {
		t.Errorf("an object without a sum has that of another one: %q", info.Sum)
	}
	if err := b.Delete(t.Context(), "wal/a", "wal/b"); err != nil {
		t.Fatal(err)
	}
	if got := listTree(t, top); got != ".unfinished .unfinished/2" {
		t.Errorf("files at the end: %s", got)
	}
}

func TestNoOrphanedChecksums(t *testing.T) {
	top := t.TempDir()
	b := open(t, "file://"+top, Credentials{})
	for range 3 {
		put(t, b, "part/a", "x", Options{Sum: "1"})
	}
	if got := strings.Count(listTree(t, top), ".sum"); got != 1 {
		t.Errorf("one object has %d sums: %s", got, listTree(t, top))
	}
	if err := b.Delete(t.Context(), "part/a"); err != nil {
		t.Fatal(err)
	}
	if got := listTree(t, top); got != tempDir {
		t.Errorf("left: %s", got)
	}
}

// TestNoHardLinks: many CIFS shares have none.
func TestNoHardLinks(t *testing.T) {
	old := link
	defer func() { link = old }()
	for _, no := range []error{syscall.EOPNOTSUPP, syscall.EPERM} {
		link = func(from, to string) error { return &os.LinkError{Op: "link", Old: from, New: to, Err: no} }
		top := t.TempDir()
		b := open(t, "file://"+top, Credentials{})
		put(t, b, "a", "first", Options{Once: true, Sum: "1"})
		if err := b.Put(t.Context(), "a", strings.NewReader("second"), Options{Once: true, Sum: "2"}); !errors.Is(err, ErrExists) {
			t.Errorf("%v: %v", no, err)
		}
		late := readerFunc(func([]byte) (int, error) { put(t, b, "b", "first", Options{Sum: "1"}); return 0, io.EOF })
		if err := b.Put(t.Context(), "b", late, Options{Once: true, Sum: "2"}); !errors.Is(err, ErrExists) {
			t.Errorf("%v, made in the meantime: %v", no, err)
		}
		if text, info := read(t, b, "b"); text != "first" || info.Sum != "1" {
			t.Errorf("%v: there is %q with the sum %s", no, text, info.Sum)
		}
		if got := listTree(t, top); strings.Count(got, ".sum") != 2 {
			t.Errorf("%v: the sum of a refused object is left: %s", no, got)
		}
	}
}

func TestDirectoryKeepsItsObjects(t *testing.T) {
	if os.Getuid() == 0 {
		t.Skip("root may delete everything")
	}
	top := t.TempDir()
	b := open(t, "file://"+top, Credentials{})
	put(t, b, "wal/a", "x", Options{})
	if err := os.Chmod(filepath.Join(top, "wal"), 0o500); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(filepath.Join(top, "wal"), 0o700) // for the clean-up
	if err := b.Delete(t.Context(), "wal/a"); !errors.Is(err, ErrForbidden) {
		t.Errorf("got %v", err)
	}
}
