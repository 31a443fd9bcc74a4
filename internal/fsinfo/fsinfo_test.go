// SPDX-License-Identifier: Apache-2.0

package fsinfo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestLinks(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.WriteFile("file", nil, 0o600), os.Symlink("file", "link"), os.Symlink("absent", "dangling")); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string][2]bool{"file": {true, true}, "link": {true, true}, "dangling": {true, false}, "absent": {}} {
		if got := [2]bool{HasEntry(path), Resolves(path)}; got != want {
			t.Errorf("%s: HasEntry and Resolves are %v", path, got)
		}
	}
}

func TestSpaceAt(t *testing.T) {
	dir := t.TempDir()
	out, err := exec.Command("stat", "-f", "-c", "%b %S", dir).Output()
	if err != nil {
		t.Fatal(err)
	}
	var blocks, block int64
	if _, err := fmt.Sscan(string(out), &blocks, &block); err != nil {
		t.Fatal(err)
	}
	if got, err := SpaceAt(dir); err != nil || got.Size != blocks*block || got.Free <= 0 || got.Free > got.Size {
		t.Errorf("%+v, %v; stat says %s", got, err, out)
	}
	if _, err := SpaceAt(filepath.Join(dir, "absent")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing path: %v", err)
	}
}
