// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
)

// TestSettingLost: a volume remembers that it ran with backups until they are turned off explicitly.
func TestSettingLost(t *testing.T) {
	state, data := t.TempDir(), t.TempDir()
	starts := func(what string, cfg config.Config, want bool) {
		t.Helper()
		if lost, err := BackupSettingMissing(&cfg, state, data); lost != want || err != nil {
			t.Errorf("%s: %t, %v", what, lost, err)
		}
	}
	starts("never set", config.Config{}, false)
	starts("set", config.Config{Backup: "file:///backup"}, false)
	starts("lost", config.Config{}, true)
	starts("still lost", config.Config{}, true)
	starts("off", config.Config{BackupOff: true}, false)
	starts("taken out after off", config.Config{}, false)
	if err := os.MkdirAll(filepath.Join(data, "pg_replslot", cluster.ArchiveSlot), 0o700); err != nil {
		t.Fatal(err)
	}
	starts("lost with the update from 0.1.0", config.Config{}, true)
}
