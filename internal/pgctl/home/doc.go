// SPDX-License-Identifier: Apache-2.0

// Package home decides in which database pgquorum's sessions are (PROTOCOL 12.6).
//
// Postgres drops, renames, moves or copies a database only while nobody else is connected to it. Such a statement first locks the database,
// which keeps new sessions out, and then waits 5 s for the others to leave. That lock is a claim here, and our sessions give way to it.
package home
