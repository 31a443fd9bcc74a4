// SPDX-License-Identifier: Apache-2.0

package config

import (
	"os"
	"testing"
)

// TestBackupOff: off is not a URL.
func TestBackupOff(t *testing.T) {
	cfg, err := ParseBackup([]string{"PGQUORUM_BACKUP=off", "PGQUORUM_RESTORE_FROM=file:///backup"}, os.ReadFile)
	if err != nil || cfg.Backup != "" || !cfg.BackupOff {
		t.Errorf("address %q, off %t: %v", cfg.Backup, cfg.BackupOff, err)
	}
}

// TestBackupKeepsItsCase: prefixes and directories are case-sensitive.
func TestBackupKeepsItsCase(t *testing.T) {
	cfg, err := ParseBackup([]string{"PGQUORUM_BACKUP=file:///Backup"}, os.ReadFile)
	if err != nil || cfg.Backup != "file:///Backup" {
		t.Errorf("%q, %v", cfg.Backup, err)
	}
}
