// SPDX-License-Identifier: Apache-2.0

// Package walarchive keeps the archive of the user's archive_command or archive_library complete across failovers
// (PROTOCOL 12.13). Postgres' own archiver sends every file; this package decides which, through the status files in
// pg_wal/archive_status.
//
// A file without a status file is pending: no checkpoint removes it, and it does not block the archiver.
//
// Start with reconciler.go. lineage.go determines which files a restore needs, queue.go handles files that may be
// archived already, and destination.go inspects the archives of known commands.
package walarchive
