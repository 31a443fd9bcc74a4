// SPDX-License-Identifier: Apache-2.0

// Package collate compares the collation versions recorded in a stopped data directory with those of this image. If the
// collation library sorts differently, indexes on text columns are corrupt, and Postgres only warns (PROTOCOL 9.3).
//
// The comparison needs a server. It runs in single-user mode on a copy of a few files, so the data directory stays
// unchanged and may be started concurrently.
package collate
