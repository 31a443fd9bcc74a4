// SPDX-License-Identifier: Apache-2.0

package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/node/archive"
)

// TestRestoreTestAfterBackupsEnd: the copy that a stop has left is deleted also if the next start has no backups.
func TestRestoreTestAfterBackupsEnd(t *testing.T) {
	n := &node{server: &localServer{}}
	n.opt.Postgres.StateDir = t.TempDir()
	copied := archive.TrialDir(n.opt.Postgres.StateDir)
	if err := os.MkdirAll(filepath.Join(copied, "base"), 0o700); err != nil {
		t.Fatal(err)
	}
	n.startComponents(t.Context(), n.backupComponents()[1:])() // the first reports to the agent
	if fsinfo.HasEntry(copied) {
		t.Error("the copy stays")
	}
}
