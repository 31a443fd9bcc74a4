// SPDX-License-Identifier: Apache-2.0

package major

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// pg_upgrade carries over only the database. Without this step, an upgraded data directory would have the configuration
// that initdb wrote, and would lack the certificates and other files that the user keeps there.

// serverEntries are the entries of a data directory that belong to Postgres. Those that begin with pgquorum_ are ours;
// the rest are the user's.
var serverEntries = []string{
	"PG_VERSION", "base", "global", "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots",
	"pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc", "pg_twophase", "pg_upgrade_output.d", "pg_wal", "pg_xact", "postmaster.pid", "postmaster.opts",
	"backup_label", "backup_label.old", "backup_manifest", "standby.signal", "recovery.signal", "promote", "current_logfiles", "tablespace_map", "tablespace_map.old",
}

// LinkUserFiles hard-links the user's own files, such as the configuration, into the new data directory.
func LinkUserFiles(old, dir string) error {
	entries, err := os.ReadDir(old)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		if slices.Contains(serverEntries, name) || strings.HasPrefix(name, "pgquorum_") {
			continue
		}
		to := filepath.Join(dir, name)
		if err := os.RemoveAll(to); err != nil {
			return err
		}
		if err := hardLinkTree(filepath.Join(old, name), to); err != nil {
			return fmt.Errorf("keep %s: %w", name, err)
		}
	}
	return nil
}

// hardLinkTree hard-links a tree. Configuration files are replaced, never written in place, so later changes are not
// shared.
func hardLinkTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		below, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		at := filepath.Join(to, below)
		switch {
		case d.IsDir():
			return os.MkdirAll(at, 0o700)
		case d.Type()&fs.ModeSymlink != 0:
			target, err := os.Readlink(path)
			return errors.Join(err, os.Symlink(target, at))
		case d.Type().IsRegular():
			return os.Link(path, at)
		}
		return nil
	})
}
