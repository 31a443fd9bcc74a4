// SPDX-License-Identifier: Apache-2.0

// Package conf renders and parses Postgres configuration files: the generated postgresql.conf and its managed part,
// pg_hba.conf, pg_ident.conf, the libpq service file, and postgresql.auto.conf, from which managed settings are removed
// (PROTOCOL 12). It writes no files; package pgctl knows where they are and when to write them.
//
// Start with Main in render.go and Managed in managed.go. Settings come in three layers, and the later one wins: our
// defaults, the user's files, and the managed settings that failover depends on.
package conf
