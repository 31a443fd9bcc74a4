// SPDX-License-Identifier: Apache-2.0

// Package model checks the protocol by trying everything that can happen in a small cluster. It visits every state that
// nodes can reach by applying entries, fencing, reporting, attaching, streaming, promoting, admitting clients,
// suspending Postgres, dying and coming back, in any sequence, within stated bounds. Only tests use it.
//
// Wherever the product decides, the model asks the product. The replicated state is a real *cluster.State, changed by
// Genesis, Apply and ApplyConf. Failover decides each election, for every set of nodes whose reports can have arrived.
// MayGrant and Lease decide about leases, CheckAttach and FitsState about WAL that has diverged. The model adds the world
// around these functions, and simplifies it so that more can go wrong than in reality:
//
//   - There is no clock. A grant is either held or over, and it is over for the primary before it is over for the voter
//     (4.1). Every node may do everything late. That covers cut links and frozen nodes too.
//   - Raft is a log of committed entries. A new entry needs a majority of the newest voters alive. Each node applies it at
//     any later time.
//   - WAL is a list of records, each with its timeline and the epoch that wrote it. A WAL receiver brings one at a time. A
//     receiver that has diverged brings nothing but still acknowledges, as in Postgres.
//   - An election may begin at any time, any of the best nodes may win it, and members may change at any time.
//   - Clients learn of a commit as early as possible.
//
// For example, take the mutant NoLeaseWait, a leader that does not wait for the old lease. The search finds this
// counterexample: an election begins; B and C apply that entry and report; one of them is elected, while A, which has
// not applied the entry yet, still serves under its lease. That breaks I2. With the wait, the same search ends without
// a violation.
//
// Start with state.go, a cluster at one moment. step.go has the actions, with lease.go, postgres.go, election.go,
// reboot.go, stop.go, spare.go and membership.go. invariants.go has the invariants of PROTOCOL 13 that are about states. I7, I8 and I10 are about files
// and records, which the model does not have; I9 is about progress, which the simulation checks. explore.go is the
// search. It is breadth first, so that a counterexample is as short as possible; trace.go prints it. normalise.go and
// symmetry.go merge equivalent states. catalog.go lists the guards that can be removed, here and never in the product;
// each must yield a counterexample, unless another guard covers it (Held). testdata/figures.md has the size of each
// search.
//
// # Bounds
//
// A World limits the number of events of each kind in a run: epochs, crashes of PID 1, client writes, changes of the
// durability set, wiped volumes, removed members, and volumes rolled back to an old copy. Lag is the number of committed
// entries that a node may be behind. States that differ only in node names count once, and entries that only permit
// more (a boot, the end of a promotion) are applied immediately. States are identified by a 64-bit hash: the chance of a
// collision is 3 in a million for ten million states, and 1 in 7,500 for seventy million.
//
// Only some worlds have suspension (4.5.d). `go test ./sim/model -run TestWorlds -args -suspend` adds it to all.
//
// I1 and I5 are checked record by record at each election, acknowledgement and admission. I4 is recomputed without the
// product's arithmetic. The worlds "third node replaced" and "volume set back" cover I6.
//
// # What the model leaves out
//
//   - WAL receivers, processes and files: the steps of a fence, the gate, stub history files, the watchdog, fsync
//     errors, the steps of a rewind or clone, and the checkpoints and session waits of a change of durability. The
//     contract tests and the simulation cover these.
//   - Clocks: drift, pause, when a grant expires, and changes of the lease's length.
//   - Bootstrap and forced recovery.
//   - The need for the epoch in a standby's name (3.1.b). It shows only with five nodes and four epochs.
//
// # Results to know before changing the protocol
//
//   - A volume that is rolled back to a copy from its current boot can lose a commit (1.13, 15.d; TestCopyOfThisBoot).
//     From the second election on, this could be detected by recording each member's last reported promise and position,
//     and quarantining a node that registers with less. Within one boot, only a write outside the volume could help.
//   - While a change of the durability set is pending, the primary must list the target set (3.3.b, ListedD). With the
//     old set, it loses a commit if it restarts in place before it has applied its own SettleD.
//   - After a reboot of its host, a primary may restart in its epoch if Postgres was shut down. It may not otherwise,
//     although R378 seems to cover that: that row lets it restart while failover is paused (5.8, RestartAfterPowerCut).
//   - Two guards are not needed for safety within these bounds. In MayGrant, the open election in the voter's state
//     implies the check of its promise. Without the target in ListedD, SettleD is refused, so the change never ends.
package model
