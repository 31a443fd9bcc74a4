// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnDisk(t *testing.T) {
	dir := resolve(t.TempDir())
	share := filepath.Join(dir, "share")
	if err := os.Mkdir(share, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(share, filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	table := "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n" +
		"2 1 8:2 / " + share + " rw - xfs /dev/sda2 rw\n" +
		"3 2 0:50 / " + share + " rw - nfs4 nas:/backups rw\n" +
		"4 1 0:51 / " + dir + "/bucket rw - fuse.rclone remote: rw\n"
	for name, want := range map[string]bool{"backups/db": true, "shared": true, "share": false, "share/db": false, "link/db": false, "bucket": false} {
		if got := onDisk(table, filepath.Join(dir, name)); got != want {
			t.Errorf("%s: %t", name, got)
		}
	}
	if onDisk("", dir) {
		t.Error("a claim without a table of mounts")
	}
}
