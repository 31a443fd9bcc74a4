// SPDX-License-Identifier: Apache-2.0

// Package walarchive keeps the archive that the user's archive_command or archive_library fills complete across changes of the primary
// (PROTOCOL 12.13). Postgres' own archiver sends every file; this package decides which, by the status files in pg_wal/archive_status.
//
// A file without a status is owed to the archive: no checkpoint removes it, and it does not block the archiver.
//
// Start with Keeper in keeper.go. lineage.go says which files a restore needs, queue.go what becomes of a file that the archive may have
// already, and destination.go looks into the archives whose commands it knows.
package walarchive
