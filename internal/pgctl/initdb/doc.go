// SPDX-License-Identifier: Apache-2.0

// Package initdb makes a new database as the official image's scripts do, for images that do not have them: initdb with
// the password, a line in pg_hba.conf for clients, a database, and the files of /docker-entrypoint-initdb.d. docs/images.md
// says what differs.
//
// Start with Run. script.go tells the official scripts from foreign ones, and hooks.go runs the user's files.
package initdb
