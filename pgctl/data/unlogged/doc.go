// SPDX-License-Identifier: Apache-2.0

// Package unlogged takes the contents of unlogged relations through a promotion, which would empty them (PROTOCOL 10.11).
//
// A copy is the files of those relations, as a clean shutdown of the primary has left them. It is right only for a server that
// leaves recovery where that shutdown has ended the WAL, because its rows name transactions.
//
//   - send.go is the stopped primary's side, and the trial that tells beforehand how long the copy takes.
//   - stage.go holds a copy on the node that is to be promoted, out of PostgreSQL's sight.
//   - install.go puts it in place, at the one moment when PostgreSQL has reset the relations and nobody can use them yet.
package unlogged
