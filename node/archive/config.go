// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"path/filepath"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// BackupSettingMissing records on the volume whether backups are expected. It reports whether they are although PGQUORUM_BACKUP
// is neither set nor off (PROTOCOL 19.15). Otherwise a variable that was lost in an edit would end the backups
// unnoticed.
func BackupSettingMissing(cfg *config.Config, stateDir, dataDir string) (lost bool, err error) {
	mark := filepath.Join(stateDir, "backups-expected")
	if cfg.BackupOff {
		return false, durable.Remove(mark)
	}
	if fsinfo.HasEntry(mark) {
		return cfg.Backup == "", nil
	}
	if cfg.Backup == "" && !fsinfo.HasEntry(filepath.Join(dataDir, "pg_replslot", cluster.ArchiveSlot)) { // version 0.1.0 leaves only the slot
		return false, nil
	}
	return cfg.Backup == "", durable.WriteFile(mark, nil)
}

// CheckConfig rejects settings with which no backup could ever be taken or restored, or no source followed.
func CheckConfig(cfg *config.Config) error {
	if err := bucket.CheckKeys(cfg.BackupKey.Reveal()); err != nil { // every address would fail too
		return &config.Error{Problems: []config.Problem{{Variable: "PGQUORUM_BACKUP_KEY", Rule: err.Error()}}}
	}
	var bad []config.Problem
	if cfg.Pasted != "" && cfg.Backup != "" && cfg.BackupKey.Empty() { // the file only refers to a variable of the manager
		bad = append(bad, config.Problem{Variable: "PGQUORUM_BACKUP_KEY", Rule: "is empty, and the backups are to be encrypted",
			Fix: "give your manager that variable, with the key that init --print has shown, and deploy again"})
	}
	if _, err := backup.ParseDailyTime(cfg.BackupTime); err != nil {
		bad = append(bad, config.Problem{Variable: "PGQUORUM_BACKUP_TIME", Value: cfg.BackupTime, Rule: err.Error()})
	}
	for _, v := range [][2]string{{"PGQUORUM_BACKUP", cfg.Backup}, {"PGQUORUM_RESTORE_FROM", cfg.RestoreFrom}} {
		if v[1] == "" {
			continue
		}
		if _, err := bucket.Open(v[1], Credentials(cfg)); err != nil {
			bad = append(bad, config.Problem{Variable: v[0], Rule: err.Error()})
		}
	}
	if cfg.Restore != "" {
		if _, err := backup.ParseRecoveryTarget(cfg.Restore); err != nil {
			bad = append(bad, config.Problem{Variable: "PGQUORUM_RESTORE", Value: cfg.Restore, Rule: err.Error()})
		}
	}
	if !cfg.Follow.Empty() {
		if err := follow.CheckAddress(cfg.Follow.Reveal(), Credentials(cfg)); err != nil {
			bad = append(bad, config.Problem{Variable: "PGQUORUM_FOLLOW", Rule: err.Error()})
		}
	}
	if len(bad) > 0 {
		return &config.Error{Problems: bad}
	}
	return nil
}

// Credentials are those for every bucket in the configuration.
func Credentials(cfg *config.Config) bucket.Credentials {
	return bucket.Credentials{KeyID: cfg.S3KeyID, Secret: cfg.S3Secret.Reveal(), Token: cfg.S3Token.Reveal(), AgeKeys: cfg.BackupKey.Reveal()}
}
