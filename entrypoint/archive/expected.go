// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/durable"
)

// SettingLost notes on the volume whether backups are expected. It reports whether they are, and PGQUORUM_BACKUP is neither set nor off
// (PROTOCOL 19.15).
func SettingLost(cfg *config.Config, stateDir, dataDir string) (lost bool, err error) {
	mark := filepath.Join(stateDir, "backups-expected")
	if cfg.BackupOff {
		return false, durable.Remove(mark)
	}
	if exists(mark) {
		return cfg.Backup == "", nil
	}
	if cfg.Backup == "" && !exists(filepath.Join(dataDir, "pg_replslot", cluster.ArchiveSlot)) { // version 0.1.0 leaves only the slot
		return false, nil
	}
	return cfg.Backup == "", durable.WriteFile(mark, nil)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
