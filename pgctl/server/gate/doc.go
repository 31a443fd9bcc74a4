// SPDX-License-Identifier: Apache-2.0

// Package gate closes and opens Postgres to clients (PROTOCOL 1.10). The gate is a pg_hba.conf that rejects every role
// but ours. The package swaps the file, proves that the postmaster has loaded it, and terminates the earlier sessions.
//
// Correctness depends on the order:
//
//  1. Rename the closed file into place, and send SIGHUP.
//  2. Wait until a probe connection is rejected. Backends forked from then on have the new rules, so the next
//     process listing contains all older ones. Where logins to a standby block on a lock, see Gate.Unproved.
//  3. Send SIGTERM to every session in that listing, including children without a process title.
//
// After Close no session begins another statement. Terminator.WaitExited waits until they have also exited.
//
// Spares stay, because their gateways send them nothing.
//
// Not terminated either: auxiliary processes, our sessions and WAL senders, parallel workers (they exit with their leader),
// and background workers of extensions and logical replication. Those bypass pg_hba.conf: any client connections that
// they open are rejected, but the workers keep running.
package gate
