// SPDX-License-Identifier: Apache-2.0

// Package walmark tells whether the WAL of a stopped data directory continues what its node last recorded
// (PROTOCOL 9.18).
//
// People run pg_resetwal, delete WAL files, and copy older files back. PostgreSQL then starts without complaint, and the
// end of its WAL says nothing true about the commits that it has: after a reset it may even lie beyond that of every
// other node. So a node keeps a Mark outside the data directory, and compares it with the Extent of the WAL before it
// trusts that end. The comparison knows no tool, only what PostgreSQL itself never does to its WAL.
//
// Start with [Mark.Check].
package walmark
