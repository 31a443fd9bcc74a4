// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOldest(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"00000002.history", "000000010000000000000003.partial", "000000010000000000000002.00000028.backup", "archive_status"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if at, err := Oldest(dir, 16<<20); err != nil || at != 0 {
		t.Errorf("without segments: %s, %v", at, err)
	}
	for _, name := range []string{"000000020000000100000004", "0000000200000001000000FF", "000000030000000200000000"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if at, err := Oldest(dir, 16<<20); err != nil || at != 0x1_04000000 {
		t.Errorf("oldest: %s, %v", at, err)
	}
}
