// SPDX-License-Identifier: Apache-2.0

// Package home chooses the database that pgquorum's own sessions connect to (PROTOCOL 12.6).
//
// Postgres drops, renames, moves or copies a database only while no other session is connected to it. Such a statement
// first locks the database, which blocks new sessions, then waits 5 s for the existing ones to leave. This package
// calls that lock a claim, and our sessions yield to it.
package home
