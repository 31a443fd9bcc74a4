// SPDX-License-Identifier: Apache-2.0

// Package backup implements WAL archiving, base backups and point-in-time recovery (PROTOCOL 19).
//
// The archive is treated like a lagging standby: every node retains the WAL that it lacks, and the current primary
// uploads it. Nothing is handed over at a failover; the new primary finds its position by listing the bucket.
//
// Start with archiver.go, which runs the loops of the backup child process, and repository.go, the layout of a
// cluster's objects in a bucket. state.go is what PID 1 tells the child, and status.go what the child reports.
//
//   - WAL archiving: walarchiving.go is the loop, shipper.go finds what to upload, segments.go does so, shutdown.go at the end.
//   - The unfinished segment: pieces.go is its format, tail.go uploads it, and download.go joins it again.
//   - Base backups: cadence.go and dailytime.go decide when, and schedule.go where. basebackup.go takes one (upload.go,
//     compress.go, streamcheck.go), pages.go sets a damaged one apart, and restoretest.go tests one (chain.go, verify.go).
//   - Reading a repository: listing.go sorts its objects, inventory.go is what they offer for a restore, and lineage.go
//     follows timelines. list.go and drops.go are the output of `pgquorum backups`.
//   - Several repositories: choose.go picks one for a restore, and successor.go finds where its data went on.
//     forerunner.go finds the same project's earlier backups beside a new cluster.
//   - Standby clusters: mirror.go copies a repository's WAL to a standby.
//   - Retention: retention.go deletes what has expired, monthly.go keeps some for longer, earlier.go deletes old repositories.
//   - What the status claims: audit.go finds it in a listing, repair.go stores lost objects again, encryptioncheck.go
//     reads whether they are encrypted, and evidence.go withdraws what is no longer known. access.go checks the other nodes.
//   - The cluster's configuration: config.go stores and picks its versions, configarchiving.go decides when.
//     store.go keeps copies of the key-value store.
//   - Encryption is done by package bucket; encryption.go keeps a node without the key from writing, and keycheck.go
//     finds what it cannot decrypt.
//   - One writer per repository: probe.go, claim.go and volume.go keep a copy of the cluster from writing to it, and
//     rest.go makes that cheap for an idle one.
//   - Restore: target.go parses the recovery target, plan.go picks the base backup, search.go finds the target in the WAL,
//     and clock.go doubts its times. replay.go runs the recovery: restore.go extracts (readahead.go), fetch.go serves
//     restore_command, replayedwal.go deletes what is replayed, and damage.go detects corrupt WAL.
//     space.go has the disk space that this takes.
package backup
