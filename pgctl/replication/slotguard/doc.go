// SPDX-License-Identifier: Apache-2.0

// Package slotguard keeps the consumer of a lost logical slot from skipping changes unawares (PROTOCOL 12.10.a).
//
// Many consumers create their slot if it is missing, and then go on from the present. So before a primary admits clients,
// it gives the name of each slot that it lacks to a "placeholder": a physical slot that retains no WAL. The consumer can
// neither read that nor create its own, and fails until an operator drops it.
//
// The names come from the "record", which the primary keeps in the database. It travels in the WAL, so whatever has the
// data has it too: a standby that has just been restarted, a clone, a standby cluster, a restored backup. It lists the
// placeholders as well, so each later primary creates them again.
//
// guard.go has all of it. The package runs no SQL: pgctl implements Server.
package slotguard
