// SPDX-License-Identifier: Apache-2.0

// Package watch runs workloads on a cluster under fault injection, and reports violations of its guarantees.
//
// Start with watch.go, which starts all checkers. Each has clients, and a pure function that checks what they saw.
//
//   - bank.go: the sum of all accounts is constant in every snapshot, and no transfer is lost or duplicated.
//   - registers.go: reads, writes and compare-and-set on single rows are linearizable (checked by Porcupine).
//   - splitbrain.go: once a commit is acknowledged in an epoch, no node acknowledges one in an older epoch.
//
// An in-doubt operation is never held against the cluster: it may have happened once, or not at all.
package watch
