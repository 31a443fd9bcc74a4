// SPDX-License-Identifier: Apache-2.0

// Package stack runs the shipped compose file: the three-node stack of `make up`, and copies of it for tests, with
// their own project names and ports.
//
// Start with stack.go: New creates the secrets, and Up starts the containers. status.go queries the cluster as
// `pgquorum status --json` does.
package stack
