// SPDX-License-Identifier: Apache-2.0

// Package basebackup is a client of the replication protocol's BASE_BACKUP command. It streams the backup to its caller
// and writes nothing, so it needs no disk space. feedback.go releases the xmin of a slot over the same protocol.
package basebackup
