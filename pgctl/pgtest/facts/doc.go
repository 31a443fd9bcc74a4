// SPDX-License-Identifier: Apache-2.0

// Package facts states the behaviour of Postgres that the protocol relies on, and tests each statement in two worlds:
// real Postgres 15, 17 and 18 (real_contract_test.go, build tag contract) and the simulator (sim/facts_test.go). Where
// they differ, the simulator is wrong. It is for tests only.
//
// Start with All. A Fact has a name, the findings that it reproduces, and a statement in terms of World and Server.
// What the simulator does not model (query cancellation, libpq, files) is covered by the contract tests of the package
// that depends on it.
//
// sim/facts_control_test.go shows that each statement can fail, on a simulated Postgres that violates it.
package facts
