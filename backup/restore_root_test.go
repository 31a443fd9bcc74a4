// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestExtractionStaysInside(t *testing.T) {
	above := t.TempDir()
	dir, outside := filepath.Join(above, "data"), filepath.Join(above, "outside")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Symlink(above, filepath.Join(dir, "link"))); err != nil {
		t.Fatal(err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	for name, isInside := range map[string]bool{"./pg_wal/a": true, "../outside": false, outside: false, "link/outside": false} {
		errFile := extractEntry(root, &tar.Header{Name: name, Mode: 0o600}, strings.NewReader("x"), make([]byte, 8))
		errDir := extractEntry(root, &tar.Header{Name: name + ".d/", Typeflag: tar.TypeDir}, nil, nil)
		if (errFile == nil) != isInside || (errDir == nil) != isInside {
			t.Errorf("%s: %v; as a directory: %v", name, errFile, errDir)
		}
	}
	if entries, _ := os.ReadDir(above); len(entries) != 1 {
		t.Errorf("beside the data directory: %v", entries)
	}
}
