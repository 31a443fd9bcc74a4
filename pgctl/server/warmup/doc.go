// SPDX-License-Identifier: Apache-2.0

// Package warmup gives a new primary two things that Postgres does not replicate: the contents of shared_buffers
// (cache.go), and the counts of dead rows by which autovacuum chooses tables (counters.go).
package warmup

import "context"

// Query runs statements in a new session in a database, or for "" in any, and returns the rows of the last. There are
// none if the database is gone.
type Query func(ctx context.Context, database, sql string) ([][]string, error)

// databasesSQL leaves out templates, which a session would keep from being copied, and half-dropped databases.
const databasesSQL = "SELECT datname, oid FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2"
