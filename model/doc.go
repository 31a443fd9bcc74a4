// SPDX-License-Identifier: Apache-2.0

// Package model checks the protocol by trying everything that can happen in a small cluster. It visits every state that
// nodes can reach by applying entries, fencing, reporting, attaching, streaming, promoting, admitting clients, dying and
// coming back, in any sequence, within stated bounds. Only tests use it.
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
// Start with state.go, a cluster at one moment. step.go has the actions, with lease.go, postgres.go, election.go and
// membership.go. invariants.go has the invariants of PROTOCOL 13 that are about states. I7, I8 and I10 are about files
// and records, which the model does not have; I9 is about progress, which the simulation checks. explore.go is the
// search. It is breadth first, so that a counterexample is as short as possible; trace.go prints it. normalise.go and
// symmetry.go merge equivalent states. catalog.go lists the guards that can be removed, here and never in the product;
// each must yield a counterexample. docs/model.md has the figures.
package model
