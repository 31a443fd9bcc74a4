// SPDX-License-Identifier: Apache-2.0

// Package sim runs whole clusters in one goroutine on virtual time: the real agent.Machine, raft.Core and
// cluster.Apply, over a simulated clock, network, disk and Postgres. The seed alone decides a run, so every failure
// replays. Tests only.
//
// Start with run.go, which runs one seed, and world.go. The other files:
//
//   - queue.go, client.go: the event queue, and the clients that write.
//   - node.go, container.go: a node with its volume, and one run of its container. bootstrap.go: a container without
//     raft state. raft.go, watchdog.go: its raft loop and its watchdog.
//   - disk.go, logstore.go: the device under a volume, and raft's log on it.
//   - network.go: the links between the PID 1s, and which end of a link is evidence of death. path.go: delay,
//     loss and limits, for those and for replication.
//   - postgres.go, stream.go: a model of Postgres, whose WAL is a list of records with unique ids, and of streaming
//     replication. tasks.go, upstream.go, upgrade.go: what the agent's tasks do to it.
//   - config.go: the configuration files, and an operator who changes settings and restarts Postgres.
//   - gateway.go, keptsession.go: a gateway with clients of its own, in some worlds.
//   - faults.go, impair.go: the kinds of fault. plan.go draws a plan of them from the seed, and shrinks one that fails.
//     nemesis.go carries it out.
//   - check.go: checks the invariants of PROTOCOL 13 at every event.
//   - mutant.go: broken builds that the checks must catch.
//
// scenario_test.go plays the written faults of e2e/scenarios. facts_test.go checks the simulated Postgres against
// pgctl/pgtest/facts, and logstore_test.go the simulated log against raft/storetest.
//
// Not simulated: libpq, the files of a data directory, the sessions behind the gate. tools/repocheck/testdata/contracts.md lists
// where the model knowingly differs from Postgres.
package sim
