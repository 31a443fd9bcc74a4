// SPDX-License-Identifier: Apache-2.0

// Package format1 opens clusters that were formed by release 950565f, whose replicated state has format 1 (PROTOCOL 2.5.f).
//
// That state has no seed: the passwords inside Postgres were derived from PGQUORUM_SECRET. Migrate gives it a seed that holds these
// passwords, so nothing in Postgres has to change, and a later secret does not change them. Every node computes the same seed, and
// writes it into its own snapshots. A node that joins gets it with a snapshot. Everything else is what levels do at any update.
//
// Start with migrate.go. detect.go finds out whether a node belongs to such a cluster, which may keep its old settings.
package format1
