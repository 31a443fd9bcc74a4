// SPDX-License-Identifier: Apache-2.0

// Package discarded reports the commits that a node loses in a rewind or clone: which transactions, which tables, and
// the rows (PROTOCOL 8.8).
//
// Start with Summary, which operators read. Counter derives most of it from pg_waldump's output. Only the old data
// directory still has the table names and the rows, so a single-user server exports both with the statements of Script.
package discarded
