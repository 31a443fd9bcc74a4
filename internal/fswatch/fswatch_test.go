// SPDX-License-Identifier: Apache-2.0

package fswatch

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func watching(t *testing.T) (w *Watcher, file string) {
	t.Helper()
	dir := t.TempDir()
	w = New()
	t.Cleanup(w.Close)
	if err := w.Add(dir); err != nil {
		t.Fatal(err)
	}
	return w, filepath.Join(dir, "file")
}

// TestChanged: each kind of edit shows at once, and only once.
func TestChanged(t *testing.T) {
	w, file := watching(t)
	if err := w.Add(file); !errors.Is(err, fs.ErrNotExist) || w.Changed() {
		t.Fatalf("before any change: %v", err)
	}
	for i, edit := range []func() error{
		func() error { return os.WriteFile(file, nil, 0o600) },
		func() error { return os.WriteFile(file, []byte("more"), 0o600) },
		func() error { return os.Chtimes(file, time.Unix(1, 0), time.Unix(1, 0)) },
		func() error { return os.Rename(file, file+".old") },
		func() error { return os.Remove(file + ".old") },
	} {
		if err := edit(); err != nil || !w.Changed() || w.Changed() {
			t.Errorf("edit %d: %v", i, err)
		}
	}
	if w.Close(); !w.Changed() {
		t.Error("a closed watcher claims that nothing has changed")
	}
}

func TestNotify(t *testing.T) {
	w, file := watching(t)
	changed := w.Notify()
	if err := os.Symlink("elsewhere", file); err != nil {
		t.Fatal(err)
	}
	select {
	case <-changed:
	case <-time.After(time.Minute):
		t.Error("no notification")
	}
}
