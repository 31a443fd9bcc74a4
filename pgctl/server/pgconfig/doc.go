// SPDX-License-Identifier: Apache-2.0

// Package pgconfig owns the configuration of one Postgres server: the user's files, and those generated from them.
// Packages conf and confsync compute the texts; this one writes them, and has the server check and load them.
//
//   - manager.go: the state and its locks. Start here, and with server.go, which is all that it asks of Postgres.
//   - user.go, locations.go, files.go: find, read and watch the user's files.
//   - adoption.go: take over a single server's configuration, and give it back. access.go keeps out whom it refused.
//   - managed.go, hba.go, gate.go, tls.go: generate the files that Postgres reads.
//   - inplace.go: what differs for a node in place, whose server stays as the user has configured it.
//   - sync.go, status.go: keep the user's files in step with the cluster, and report on that (PROTOCOL 21).
//   - check*.go: validate a change before it counts.
//   - lastgood*.go: fall back to the last configuration that worked.
package pgconfig
