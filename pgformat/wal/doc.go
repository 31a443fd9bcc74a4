// SPDX-License-Identifier: Apache-2.0

// Package wal reads pg_control and pg_wal without a server.
//
//   - ReadControl parses global/pg_control.
//   - ReadHistory, WriteStubs, SetStubs and MoveForeignAside manage timeline history files (PROTOCOL 5.5.f, 5.6.b).
//   - Branch begins a timeline without a recovery (9.10).
//   - End checks record headers and CRCs up to the last complete record: a node's position (1.5, 5.2.d).
//
// A position asserts which WAL is on disk. So it is derived from the files alone, never from a statistics view, a
// status message or received_tli. Start with end.go; reader.go has the physical format.
package wal
