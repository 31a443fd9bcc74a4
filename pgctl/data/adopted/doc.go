// SPDX-License-Identifier: Apache-2.0

// Package adopted remembers what a cluster has to know of the single server whose data it has adopted (PROTOCOL 9.3.h).
// The record is in the data directory, so clones and backups have it too. A departure deletes it.
package adopted
