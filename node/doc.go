// SPDX-License-Identifier: Apache-2.0

// Package node wires one cluster member together: raft and its transport, Postgres, the agent's loop and the API, with
// the real clock, disk and network. It makes no decisions.
//
// Start with node.go: Run is the order of startup and shutdown, and components.go has the goroutines that run meanwhile.
//
// How a node gets its first raft state, or gives it up:
//
//   - bootstrap.go forms or joins a cluster, adopt*.go takes over a single server's data, and recover.go forces a quorum.
//   - restoreorder.go carries out an order to restore a backup only once, and earlyrestore.go downloads one during bootstrap.
//   - follow.go, demotion.go and succession.go are for standby clusters, and departure.go for the way back to one server.
//   - datamount*.go holds the nodes of a swapped project back if the user has exchanged its data mount.
//   - inplace.go is a node in the user's own service, which package guardian runs. growth.go makes it one of several.
//   - format1.go opens a volume of the first release. statefiles.go and walmark.go are the node's other durable files.
//
// Between the agent and the world:
//
//   - raft.go, state.go, links.go, handshake.go, addresses.go and observe.go turn raft, the network and Postgres into events.
//   - machines.go remembers the machine of each peer, for the status.
//   - shell.go executes the agent's actions. tasks.go dispatches those on Postgres to task_*.go, each of which uses one
//     interface of postgres.go. They are methods of localServer; a witness has nopostgres.go instead.
//   - idle.go is the one ticker of all periodic work, and watchdog.go keeps the watchdog process running.
//
// Work beside the agent:
//
//   - config.go replicates the configuration of Postgres. credentials*.go and secrets.go follow rotations.
//   - backups.go, walarchive.go and store*.go run the backups, the user's archive_command and the key-value store.
//   - kit.go saves the image's binaries for a major upgrade, scrub.go checks pages, and warmup.go fills a standby's cache.
//   - unlogged.go copies the unlogged tables to the next primary.
//   - gateway*.go, sharedsockets.go and relay.go serve the gateways and the clients of mounted sockets.
//
// What the node reports:
//
//   - api.go and operator.go adapt it to the API and to operators' commands, and notify.go calls the webhook.
//   - clocks.go, commitstall.go, entrance.go, fileaccess.go, logwatch.go and portwatch.go each watch for one kind of problem.
//     freshness.go notices a check that has no recent result.
//   - facts*.go has the diagnostics of `pgquorum doctor`, and swarm.go finds the node's Swarm service.
package node
