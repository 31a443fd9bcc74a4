// SPDX-License-Identifier: Apache-2.0

// Package gateway is a proxy that routes clients to the current primary, or to a standby for reads (PROTOCOL 16).
// Start with accept.go, which takes a client from its first byte to one of two paths.
//
// A relayed connection is copied without parsing, so TLS and every authentication method work end to end:
//
//   - proxyconn.go gets a server for a client, relay.go copies the bytes, refuse.go rejects a client.
//
// A kept session stays connected when the primary changes. Package pgsession tracks its state:
//
//   - session.go is its lifecycle, login.go authenticates it, preauth.go limits unauthenticated clients, and
//     loginpace.go concurrent logins. certificate.go is what clients see in TLS. shutdown.go ends sessions at a stop.
//   - frontend.go forwards the client's messages, backend.go the server's, and cancel*.go a CancelRequest. pause.go
//     holds the client's messages for a moment.
//   - replication.go holds back commits that are not yet safe, and exposure.go what may show them. walprogress.go asks
//     the node about them, and commitlevel.go raises a synchronous_commit that would not wait.
//   - inspect.go asks the server for the session's state, and catalog*.go for what a database's code may do. limits.go
//     reports what would end sessions at a failover.
//   - drain.go gets it ready for a switchover, and movers.go lets some sessions go first after that. nodedrain.go is the nodes' part.
//     locks.go takes its advisory locks along.
//   - reconnect.go resumes it on the new primary, when its turn has come (turns.go), unless it may miss rows (unlogged.go).
//     handoverlog.go knows which primaries have passed on all their WAL.
//   - outcome.go and commitlookup.go answer a commit in doubt. nodecommits.go is the nodes' part.
//     unacknowledged.go decides whether a statement that a silent machine has not acknowledged is a suspect of its crash.
//   - spare.go logs in there beforehand: spareplan.go for a switchover, spareupkeep.go all the time. sparekeeper.go has the servers.
//   - reader.go moves a session of the read port between servers, unless it holds a snapshot (snapshot.go).
//     nodemoves.go is the nodes' part in spares and moves.
//
// On both paths hba.go applies pg_hba.conf to the client's address; hbarelay.go reads as much of a relayed connection as
// that needs. authdelay.go slows wrong passwords down.
// screen.go asks a node about a login that the gateway cannot read. locate.go finds the client of a backend.
// tunnel.go reaches a Postgres whose port is closed to the gateway's machine, and tunnelserver.go is the node's end of that.
// clientsockets.go applies Postgres' keepalives and timeout to the clients' connections.
//
// Routing is a pure state machine, which the simulator runs too:
//
//   - machine.go decides, from routing*.go (node states), clusterchoice.go and waitqueue.go.
//   - gateway.go executes its actions, and stats.go counts.
//   - pathcheck.go finds out whether a new client would get through, and loginwatch.go whether the logins of real ones hang.
//
// link.go is the gateway's end of the links to the nodes, nodeserver.go with linebudget.go the nodes' end, linkprotocol.go their messages.
// leases.go stops all forwarding before the primary may take the gateway for gone, and nodeleases.go is the nodes' part.
// linksilence.go decides when a link is dead, directory.go which addresses to dial, and keys.go which keys the nodes accept.
package gateway
