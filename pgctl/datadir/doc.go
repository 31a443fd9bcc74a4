// SPDX-License-Identifier: Apache-2.0

// Package datadir looks after the files of a data directory: how it is created, how a clone replaces it, which WAL it
// has, and how much space is left. It starts no process and speaks to no server; package pgctl does.
//
// Start with plan.go. Replacing a data directory takes several steps, and the node may crash at any of them. So each step
// is written into plan.json before it begins, and Recover continues from there. The only good copy is never deleted
// (PROTOCOL 8.5). Only the database is replaced, and the directory itself never moves: see entries.go.
package datadir
