// SPDX-License-Identifier: Apache-2.0

// Package cluster is the pure core of pgquorum: the replicated state, the commands that change it, and the
// rules that decide what the cluster and each of its nodes does next.
//
// It does no I/O, reads no clock, draws no random number and starts no goroutine. Start with state.go and apply.go,
// then read failover.go and election.go.
//
//   - Basic types: ids.go, position.go, blocks.go.
//   - Replicated state: state.go, command.go, apply*.go (guards and effects), level.go (mixed versions), history.go and resignation.go
//     with interruption.go (what operators are shown).
//   - Decision tables, whose rows cite docs/internals/protocol.md (rule.go): failover.go (when an election begins), election.go
//     (who wins), membership.go, reconcile.go (a node's own Postgres), readonly.go (when a primary refuses writes).
//   - Protocol arithmetic: durability.go (quorums), lease.go, lineage.go (timelines), boot.go (rolled-back volumes),
//     slots.go, space*.go (disk space), speed.go (slow nodes).
//   - fullrestart.go: why a restart of all nodes needs no election.
//   - Rare changes of durability: mode.go, merge.go, vacancy.go, degrade.go and pairstop.go (one of two goes on alone).
//   - Procedures: formation.go (bootstrap), upgrade*.go, restore.go, recover.go and lastresort.go (elections that lose
//     commits), follow.go and demote.go (standby clusters), archive.go (backups), config.go (Postgres' configuration),
//     restart.go (rolling restart), schedule.go (scheduled switchover), keys.go (key rotation), scrub.go (damaged pages).
//   - Messages: message.go, status.go (status_wire.go for 0.4.0), report.go, operation.go (operators' requests), xact.go,
//     response.go, problem.go.
package cluster
