// SPDX-License-Identifier: Apache-2.0

package config

import (
	"slices"
	"strings"
	"time"
)

// The variables for backups: PGQUORUM_BACKUP is the bucket or directory to which the cluster writes them, and
// PGQUORUM_RESTORE_FROM one from which it only restores. PGQUORUM_FOLLOW, the source of a standby cluster, may be a
// bucket too.

const (
	backupVar      = "PGQUORUM_BACKUP"
	backupKeyVar   = "PGQUORUM_BACKUP_KEY"
	restoreFromVar = "PGQUORUM_RESTORE_FROM"
)

// backupSecrets are the S3 credentials.
var backupSecrets = []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"}

func isForReadingBackups(name string) bool {
	return name == backupVar || name == restoreFromVar || name == backupKeyVar || slices.Contains(backupSecrets, name)
}

// ParseBackup is Parse for a command that only reads the backup repository.
func ParseBackup(environ []string, readFile func(string) ([]byte, error)) (Config, error) {
	p := &parser{vars: variables(), values: make(map[string]string), readFile: readFile}
	p.cfg.resolved = make(map[string]bool)
	p.vars = slices.DeleteFunc(p.vars, func(v variable) bool { return !isForReadingBackups(v.name) })
	p.readEnvironment(environ)
	p.decodeValues()
	p.parseBackupOff()
	if p.cfg.Backup == "" && p.cfg.RestoreFrom == "" && !p.hasProblem(backupVar) {
		p.fail(backupVar, "for example s3://bucket/prefix?endpoint=s3.example.com or file:///backup", "is not set")
	}
	if len(p.problems) > 0 {
		return Config{}, &Error{p.problems}
	}
	return p.cfg, nil
}

// parseBackupOff distinguishes PGQUORUM_BACKUP=off from a variable that was dropped by accident. Only the latter is a
// problem for a node that has had backups.
func (p *parser) parseBackupOff() {
	if strings.EqualFold(p.cfg.Backup, "off") {
		p.cfg.Backup, p.cfg.BackupOff = "", true
	}
}

func (p *parser) validateBackup() {
	p.parseBackupOff()
	p.requireDurationRange("PGQUORUM_BACKUP_KEEP", p.cfg.BackupKeep, 24*time.Hour, 10*366*24*time.Hour)
	p.requireOneOf("PGQUORUM_BACKUP_SCHEDULE", p.cfg.BackupSchedule, "daily", "change")
	p.requireIntRange("PGQUORUM_BACKUP_KEEP_MONTHLY", p.cfg.BackupKeepMonthly, 0, 1200)
	if p.cfg.BackupKeepEarlier != 0 {
		p.requireDurationRange("PGQUORUM_BACKUP_KEEP_EARLIER", p.cfg.BackupKeepEarlier, 24*time.Hour, 10*366*24*time.Hour)
	}
	if p.cfg.Restore != "" && p.cfg.Backup == "" && p.cfg.RestoreFrom == "" && !p.hasProblem(backupVar) {
		p.fail("PGQUORUM_RESTORE", "set PGQUORUM_BACKUP, or PGQUORUM_RESTORE_FROM for backups that this cluster is not to continue", "is set, but no backup location is")
	}
	p.requireDurationRange("PGQUORUM_FOLLOW_DELAY", p.cfg.FollowDelay, 0, 24*24*time.Hour) // Postgres counts milliseconds in 31 bits
}

// isBackupCredential reports whether a variable is a credential for the backup bucket. Postgres must not inherit it: an
// attacker in the database could delete the backups.
func (c Config) isBackupCredential(name string) bool {
	return (c.Backup != "" || c.BackupOff || c.RestoreFrom != "" || strings.Contains(c.Follow.Reveal(), "s3://")) && slices.Contains(backupSecrets, strings.TrimSuffix(name, fileSuffix))
}
