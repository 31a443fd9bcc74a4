// SPDX-License-Identifier: Apache-2.0

// Package pgsession is what a gateway needs to keep a client when the primary changes.
//
//   - session.go decides what the end of a server means for a client, and how the next server is made like the last one. It is pure: no
//     clock, no network.
//   - pipeline.go knows which message the server answers next, and hear.go takes the answers.
//   - crash.go tells whether a statement may have crashed its server, script.go whether a client would go on after an error.
//   - text.go finds out what a statement does to its session, as far as its text shows.
//   - shape.go notices that a prepared statement has other types at the next server.
//   - scram.go logs clients in, and then logs in for them, without ever having a password.
//   - conn.go splits a connection into messages.
package pgsession
