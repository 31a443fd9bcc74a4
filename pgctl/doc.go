// SPDX-License-Identifier: Apache-2.0

// Package pgctl is the instance manager: it runs one Postgres server and handles its processes, configuration, roles,
// replication slots, promotion, rewind and clone. It decides nothing; package agent tells it what to do.
//
// Start with pgctl.go: the Postgres type, its parts and the lock order. The other files have one job each:
//
//   - Process: start.go, stop*.go, idlestop.go, server*.go, exit.go, foreign.go (another postmaster on our data).
//   - Failover: fence.go, promote.go, timeline.go, syncrep.go, commitprobe.go, warmup.go, unlogged.go.
//   - Configuration: config.go and configserver.go connect package pgconfig, which also has the gate. files.go writes files.
//   - A node in place: inplace*.go.
//   - Logins: trust.go, roles.go, borrowedrole.go, passwords*.go.
//   - Replication: replication.go, slots.go, logical*.go, subscriptions.go, commitdefaults.go, walarchive.go, follow.go (a standby cluster).
//   - Monitoring: status.go, diagnose.go, damage.go, writequeue.go (is the disk busy or hung?), and compat.go with
//     imagesurvey.go (does the data fit this image?). staleindexes.go has the indexes that standbys lack.
//   - Full disk: space.go, readonly.go.
//   - Data directory: datastate.go, bootstrap.go, restore*.go, tablespaces.go, upgrade*.go, and standalone.go for the
//     data of a single server.
//   - Rejoin: rewind*.go, clone*.go, source.go, diverged.go, fileaccess.go.
//   - Answers for the gateways: gateway*.go, ownxids.go.
//   - SQL: session*.go, prepared.go, row.go.
//   - Other programs: programs.go, tool.go, singleuser.go.
//
// All sessions use the role pgquorum_local over the Unix socket. Three stay open in a pool, so that Postgres can be
// queried when it accepts no more connections. Anything that may block gets a session of its own.
package pgctl
