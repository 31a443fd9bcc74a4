// SPDX-License-Identifier: Apache-2.0

// Package backup keeps an archive from which a cluster can be made again as it was at any moment (PROTOCOL 19).
//
// The archive is like one more standby that lags behind. Every node keeps the WAL that it lacks, and whoever is the primary sends
// that. Nothing is handed over at a failover: what the archive lacks is found by looking at it.
//
//   - Line in line.go: what one cluster has in a bucket, under which keys.
//   - shipper in ship.go: sends WAL. finish.go sends the last of it at a stop. turn.go, claim.go and volume.go keep a copy of the
//     cluster from doing that too.
//   - base.go makes a base backup, check.go reads it back, keep.go says when one is due and what may be deleted.
//   - restore.go makes a data directory again, and fetch.go gives its recovery the WAL. damage.go checks that.
//   - Archiver in archiver.go does all this in a process of its own, as process 1 tells it.
package backup
