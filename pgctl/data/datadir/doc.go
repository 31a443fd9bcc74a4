// SPDX-License-Identifier: Apache-2.0

// Package datadir manages the files of a data directory: its initialisation, its replacement by a clone, its WAL and
// its free space. It starts no process and connects to no server; package pgctl does.
//
// Start with plan.go. Replacing a data directory takes several steps, and the node may crash in any of them. So each
// step is journalled in plan.json before it begins, and Recover resumes from there. The only good copy is never deleted
// (PROTOCOL 8.5). Only the database is replaced, and the directory itself never moves: see entries.go.
package datadir
