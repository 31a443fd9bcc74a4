// SPDX-License-Identifier: Apache-2.0

// Package sql offers the node's status and commands in SQL. It speaks the PostgreSQL protocol on a Unix socket, and
// works while Postgres is down: psql -h /run/pgquorum.
//
// Start with table.go, the list of functions. store.go adds those of the key-value store, and operations.go tracks
// running commands. session.go implements the protocol, and parse.go parses statements.
//
// The pgquorum extension has the same functions inside Postgres. Each sends one statement to this socket. Its script
// is extension/pgquorum.sql, which is partly generated from table.go.
package sql
