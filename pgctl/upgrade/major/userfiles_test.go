// SPDX-License-Identifier: Apache-2.0

package major

import (
	"os"
	"path/filepath"
	"testing"
)

// TestLinkUserFiles: the new directory gets the user's files, and none of the old server's.
func TestLinkUserFiles(t *testing.T) {
	old, dir := t.TempDir(), t.TempDir()
	tree(t, old, "", "postgresql.conf", "certs/server.key", "postmaster.opts", "PG_VERSION", "pg_wal/0001", "pg_hba.conf", "pg_hba_office.conf", "base.conf", "standby.signal")
	tree(t, dir, "", "postgresql.conf", "PG_VERSION", "pg_hba.conf")
	for range 2 { // it may have been interrupted
		if err := LinkUserFiles(old, dir); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"postgresql.conf": old, "pg_hba.conf": old, "pg_hba_office.conf": old, "base.conf": old, "certs/server.key": old, "PG_VERSION": dir, "postmaster.opts": "", "pg_wal/0001": "", "standby.signal": "",
	} {
		if want != "" {
			want += name
		}
		if got, _ := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
			t.Errorf("%s is %q, not %q", name, got, want)
		}
	}
}
