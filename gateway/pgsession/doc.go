// SPDX-License-Identifier: Apache-2.0

// Package pgsession tracks a PostgreSQL client session, so that a gateway can resume it on a new primary
// (PROTOCOL 16.10 to 16.28). Start with session.go. Session has no clock and does no I/O of its own.
//
//   - startup.go, login.go and scram.go authenticate a client, and later log in for it without having its password.
//   - local.go reads the first packet of a client that a node relays to a Unix socket.
//   - conn.go and message.go frame and encode protocol messages.
//   - frontend.go and backend.go track the two directions; pipeline.go and batch.go match responses to requests.
//   - scanner*.go and classify*.go find out what a statement does to its session.
//   - classify_plain.go and reuse.go spare a plain statement all allocation.
//   - settings.go, prepared*.go and signature.go hold the state to restore; pin.go is state that cannot be restored.
//   - sequence.go and snapshot.go are two special cases: the values of currval, and exported snapshots.
//   - inspect.go asks the server for both kinds of state, in an exchange (exchange.go) that the client does not see.
//   - catalog.go and routinebody.go find out what a database's routines may do; calls.go and routines.go, which of them ran.
//   - computed.go tells the commands that such code spells out from those that it computes.
//   - knowncode.go lists the code that a rollback is known to undo; limits.go, what the status says of the rest.
//   - commits.go finds the responses that may report an unreplicated commit; commands.go, work that no rollback undoes.
//   - commitlevel*.go follow synchronous_commit, and subscription.go gives a new subscription its own.
//   - survey.go, classify_writes.go, trace.go, probe*.go and reset.go make commits findable in the WAL; resolve.go answers them.
//   - querytext.go finds the code that could store a probe; schema.go, whether the catalog is current enough to tell.
//   - reread.go proves that an unanswered query has only read, and runs it again.
//   - failover.go handles the loss of the server, using outcome.go (rolled back or in doubt), crash.go and script.go.
//   - handover.go, listener.go and locks.go have what only a planned change of primary keeps.
//   - intercept.go tells the client of a lost transaction, and restore.go recreates the session on the new server.
//   - stale.go lets a prepared statement that no longer fits its tables fail alone.
//   - spare.go logs in at that server before it is promoted.
package pgsession
