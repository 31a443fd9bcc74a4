// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func write(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}

func TestUnfinished(t *testing.T) {
	dir := t.TempDir()
	if err := CheckFinished(dir); err != nil {
		t.Error(err)
	}
	logs := t.TempDir()
	write(t, filepath.Join(logs, "000000010000000000000001"), "", 0o600)
	write(t, filepath.Join(dir, unfinishedFile), "", 0o600)
	if err := os.Symlink(logs, filepath.Join(dir, "pg_wal")); err != nil {
		t.Fatal(err)
	}
	if err := CheckFinished(dir); err == nil || !strings.Contains(err.Error(), dir) {
		t.Errorf("with the mark: %v", err)
	}
	if err := Clear(dir); err != nil {
		t.Error(err)
	}
	for _, d := range []string{dir, logs} {
		if left, err := os.ReadDir(d); err != nil || len(left) > 0 {
			t.Errorf("left in %s: %v, %v", d, left, err)
		}
	}
}
