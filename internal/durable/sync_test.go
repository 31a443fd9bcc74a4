// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSyncPassesOverBadPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(os.WriteFile("file", nil, 0), os.Symlink("loop", "loop"), unix.Mkfifo("pipe", 0o600), unix.Mknod("socket", unix.S_IFSOCK|0o600, 0))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"missing/file", "file", "file/below", "loop", "pipe", "socket", "nul\x00", strings.Repeat("long", 100)} {
		if err := Sync(path); err != nil {
			t.Errorf("%q: %v", path, err)
		}
	}
}

func TestSyncWithoutFileDescriptors(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var limit unix.Rlimit
	if err := errors.Join(os.WriteFile(path, nil, 0o600), unix.Getrlimit(unix.RLIMIT_NOFILE, &limit)); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	got := Sync(path)
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(got, unix.EMFILE) {
		t.Errorf("nothing could be synced, and Sync returns %v", got)
	}
}
