// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"regexp"
	"slices"
)

// The entries of a data directory are of two kinds. Those named here are the database, which a rewind, clone, restore
// or upgrade replaces. All others are the node's own files, and stay where they are (PROTOCOL 8.10).

const (
	versionFile = "PG_VERSION"
	walDir      = "pg_wal"
	globalDir   = "global" // has pg_control, without which no server starts

	// rewindDir is pg_rewind's target. It is inside the data directory, which may be a volume of its own.
	rewindDir = "pgquorum.rewind"
	// stageDir stages a base backup that must not be unpacked among the node's own files.
	stageDir = "pgquorum.unpack"
	// otherWAL is what is about to replace pg_wal, or what that has replaced.
	otherWAL = "pgquorum.wal"
)

var dataEntries = []string{
	versionFile, "base", globalDir, "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact", "pg_notify", "pg_replslot", "pg_serial",
	"pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc", "pg_twophase", walDir, "pg_xact",
	"postmaster.pid", "postmaster.opts", "backup_label", "backup_label.old", "backup_manifest", "tablespace_map", "tablespace_map.old",
	"standby.signal", "recovery.signal", "promote", "logrotate", "current_logfiles", "current_logfiles.tmp", "pg_upgrade_output.d",
	"pgquorum.usurped", "pgquorum.unfinished", restoreSpool, rewindDir, stageDir, otherWAL,
}

// extensionEntries hold tables, indexes or their keys, and must be consistent with the rest of the database.
var extensionEntries = []string{"pg_tde", "pg_vectors", "orioledb_data", "orioledb_undo"}

func isData(name string) bool {
	return slices.Contains(dataEntries, name) || slices.Contains(extensionEntries, name)
}

func isOwn(name string) bool { return !isData(name) }

// configFiles are the node's own files that a server needs. Ours hold the last good versions (PROTOCOL 21.6).
var configFiles = []string{"postgresql.conf", autoFile, "pg_hba.conf", "pg_ident.conf", "pgquorum.hba", "pgquorum.ident", "pgquorum.settings", ConfigRecordFile}

const (
	// ConfigRecordFile says which version of the cluster's configuration those files are based on (PROTOCOL 21.2).
	ConfigRecordFile = "pgquorum.config"
	// RestoredConfigFile holds a cluster.ConfigVersion as JSON. A restore leaves it beside the unpacked base backup, whose
	// files are older (PROTOCOL 21.8).
	RestoredConfigFile = "pgquorum.restored"
)

func isConfig(name string) bool { return slices.Contains(configFiles, name) }

// An upgrade renames autoFile to hiddenAutoFile while pg_upgrade runs.
const autoFile, hiddenAutoFile = "postgresql.auto.conf", "pgquorum_auto.conf"

// subdirectories are those that Postgres makes below its entries.
var subdirectories = regexp.MustCompile(`^(base/(\d+|pgsql_tmp)|pg_tblspc/\d+|pg_wal/(archive_status|summaries)|pg_logical/(mappings|snapshots)|pg_multixact/(members|offsets))$`)

// holdsData reports whether a directory that is mounted at this path is storage for Postgres, such as a disk for the
// WAL.
func holdsData(path string) bool { return isData(path) || subdirectories.MatchString(path) }

// restoreSpool holds the WAL of a restore, from the search for its target on.
const restoreSpool = "pgquorum_restore"
