// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/backup/restoreorder"
	"github.com/pgquorum/pgquorum/config"
)

// PGQUORUM_RESTORE creates a cluster's data from a backup whenever the volumes are empty. PGQUORUM_RESTORE_ONCE instead
// names a file with the recovery target, which `pgquorum init --restore` writes. That order is pending until the
// restore has succeeded and deleted the file.

// readRestoreOrder lets a pending order of PGQUORUM_RESTORE_ONCE stand for PGQUORUM_RESTORE.
func (m *member) readRestoreOrder() error {
	refuse := func(rule, fix string) error {
		return &config.Error{Problems: []config.Problem{{Variable: "PGQUORUM_RESTORE_ONCE", Value: m.cfg.RestoreOnce, Rule: rule, Fix: fix}}}
	}
	target, err := restoreorder.Order(m.cfg.RestoreOnce).Target()
	switch {
	case err != nil:
		return refuse(err.Error(), "repeat init with --restore")
	case target == "":
		return nil
	case m.cfg.Restore != "":
		return refuse("orders the restore of "+target+", and PGQUORUM_RESTORE that of "+m.cfg.Restore, "remove PGQUORUM_RESTORE")
	case m.cfg.Backup == "" && m.cfg.RestoreFrom == "":
		return refuse("orders a restore, but no backup location is set", "set PGQUORUM_BACKUP")
	}
	m.cfg.Restore, m.restoresOnce = target, true
	return nil
}

// takeOverBackups gives a backup directory to the user of Postgres, whose UID init cannot know. Backups that were fetched
// from elsewhere belong to whoever copied them, and so do those of a project that was copied or chowned. A share may
// forbid the change and yet be usable, so the backups have the last word.
func (m *member) takeOverBackups() {
	dir, isDirectory := strings.CutPrefix(m.cfg.Backup, "file://")
	if !isDirectory {
		return
	}
	// A walk through all backups would delay each start.
	first, _ := filepath.Glob(filepath.Join(dir, "*"))
	isForeign := func(path string) bool {
		info, err := os.Lstat(path)
		return err == nil && info.IsDir() && ownerUID(info) != m.user.UID && info.Name() != "lost+found"
	}
	isOurs := m.cfg.InPlace || m.cfg.AdoptFrom != "" || m.cfg.OriginalNode != "" // init has created it
	if !m.restoresOnce && (!isOurs || !slices.ContainsFunc(append(first, dir), isForeign)) {
		return
	}
	if err := m.user.chown(dir, true); err != nil {
		m.log.Warn("configuration", "reason", err.Error())
	}
}

// standingRestore returns the value of PGQUORUM_RESTORE itself. The status has its own words for an order that cannot act.
func (m *member) standingRestore() string {
	if m.restoresOnce {
		return ""
	}
	return m.cfg.Restore
}
