// SPDX-License-Identifier: Apache-2.0

// Package harness starts clusters and containers for the suites and benchmarks, injects faults, and waits for their effects.
//
// Start with cluster.go: StartCluster runs the three nodes of compose/ under writers, and Share, in shared.go, lends one
// such cluster to several subtests. Each cluster gets its ports and names from Reserve, in slot.go, so any tests can run
// side by side as separate processes. faults.go has the faults, scenario_*.go plays the files of e2e/scenarios, and manual.go
// runs the commands of the manual.
//
// What only one suite needs stays in that suite.
package harness
