// SPDX-License-Identifier: Apache-2.0

// Package initdb initialises a new database cluster as the official image's entrypoint does, for images that lack that
// script: initdb with the password, a pg_hba.conf rule for clients, CREATE DATABASE, and the init scripts in
// /docker-entrypoint-initdb.d. docs/reference/images.md#initialize-the-database lists the differences.
//
// Start with Run in initdb.go. entrypoint.go recognises the official entrypoint, tempserver.go runs the temporary
// server, and initscripts.go the user's scripts.
package initdb
