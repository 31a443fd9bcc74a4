// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestCacheSeesChanges: each way to change the settings shows at the next load, and a caller's own change does not.
func TestCacheSeesChanges(t *testing.T) {
	dir := t.TempDir()
	main := filepath.Join(dir, "postgresql.conf")
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var c Cache
	expect := func(now time.Time, want string) {
		t.Helper()
		for range 2 {
			got, err := c.loadAt(now, main)
			if err != nil || got["work_mem"] != want {
				t.Fatalf("%v, %v; want %s", got, err, want)
			}
			got["work_mem"] = "the caller's"
		}
	}
	const includes = "\ninclude_if_exists = 'optional.conf'\n"
	write("postgresql.conf", "work_mem = 1MB"+includes)
	expect(time.Time{}, "1MB")
	if len(c.loaded) != 0 {
		t.Fatal("a file is cached that may change again with the same timestamp")
	}
	later := time.Now().Add(time.Hour)
	expect(later, "1MB")
	if len(c.loaded) != 1 {
		t.Fatal("an old file is not cached")
	}
	write("postgresql.conf", "work_mem = 20MB"+includes)
	expect(later, "20MB")
	write("optional.conf", "work_mem = 3MB\n")
	expect(later, "3MB")
	write("new", "work_mem = 4MB\n")
	if err := os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, "optional.conf")); err != nil {
		t.Fatal(err)
	}
	expect(later, "4MB")
}
