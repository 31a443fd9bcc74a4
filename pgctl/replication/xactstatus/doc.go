// SPDX-License-Identifier: Apache-2.0

// Package xactstatus determines whether a transaction committed, even across a failover (PROTOCOL 17).
//
// Postgres reuses a transaction ID if the WAL that mentions it is lost, so pg_xact_status alone is not enough. The
// logical message that the transaction wrote shows whether it is still part of the timeline history. If so, the ID is
// its own.
package xactstatus
