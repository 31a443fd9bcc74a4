// SPDX-License-Identifier: Apache-2.0

package config

import (
	"slices"
	"strings"
	"time"
)

const (
	backupVar      = "PGQUORUM_BACKUP"
	restoreFromVar = "PGQUORUM_RESTORE_FROM"
)

// backupSecrets are what opens the bucket.
var backupSecrets = []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"}

// ParseBackup is Parse for a program that only looks at the backups.
func ParseBackup(environ []string, readFile func(string) ([]byte, error)) (Config, error) {
	p := &parser{vars: variables(), values: make(map[string]string), readFile: readFile}
	p.cfg.resolved = make(map[string]bool)
	p.vars = slices.DeleteFunc(p.vars, func(v variable) bool {
		return v.name != backupVar && v.name != restoreFromVar && !slices.Contains(backupSecrets, v.name)
	})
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

// parseBackupOff tells backups that were switched off from a setting that got lost.
func (p *parser) parseBackupOff() {
	if strings.EqualFold(p.cfg.Backup, "off") {
		p.cfg.Backup, p.cfg.BackupOff = "", true
	}
}

func (p *parser) validateBackup() {
	p.parseBackupOff()
	p.requireDurationRange("PGQUORUM_BACKUP_KEEP", p.cfg.BackupKeep, 24*time.Hour, 10*366*24*time.Hour)
	if p.cfg.Restore != "" && p.cfg.Backup == "" && p.cfg.RestoreFrom == "" && !p.hasProblem(backupVar) {
		p.fail("PGQUORUM_RESTORE", "set PGQUORUM_BACKUP, or PGQUORUM_RESTORE_FROM for backups that this cluster is not to continue", "is set, but no place with backups")
	}
}

// isBackupCredential reports whether a variable belongs to the bucket of the backups, where Postgres' users must not see it: whoever has
// broken into the database could delete them.
func (c Config) isBackupCredential(name string) bool {
	return (c.Backup != "" || c.BackupOff || c.RestoreFrom != "") && slices.Contains(backupSecrets, strings.TrimSuffix(name, fileSuffix))
}
