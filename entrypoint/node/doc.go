// SPDX-License-Identifier: Apache-2.0

// Package node wires one cluster member together: raft and its transport, Postgres, the agent's loop and the API, with
// the real clock, disk and network. It makes no decisions.
//
//   - node.go: Run, the order of startup and shutdown. components.go: the goroutines that run meanwhile.
//   - bootstrap.go, adopt.go, recover.go: how a node gets its first raft state. statefiles.go: its other durable files.
//   - state.go, links.go, handshake.go, observe.go: turn raft, the network and Postgres into events for the agent.
//   - config.go, configrequest.go: replicate the configuration of Postgres, and change it for an operator.
//   - shell.go executes the agent's actions. tasks.go dispatches those on Postgres to task_*.go, each of which uses one
//     interface of postgres.go. They are methods of localServer, which a witness lacks.
package node
