// SPDX-License-Identifier: Apache-2.0

// Package tablespace manages the directories of tablespaces outside the data directory (PROTOCOL 8.7).
//
// Postgres expects a tablespace at the path given to CREATE TABLESPACE, on every node, and checks little when it
// replays that record. If the directory is missing, the server exits. If another node uses it, or it holds old files,
// Postgres writes there anyway. Manager fills the gap:
//
//   - PrepareReplay (replay.go) creates the directories that a standby will need, if they are on a volume.
//   - Inspect (owner.go) claims each directory with an owner file, and detects the claims of other nodes.
//   - CreateCloneDir and Remove (clone.go) give a clone's tablespaces new directories, and delete them with it.
//   - CheckUpgrade and Relocate (alternate.go) are for upgraded and restored data beside the data in use.
//
// The package never deletes or changes files that this node's own Postgres did not write.
package tablespace
