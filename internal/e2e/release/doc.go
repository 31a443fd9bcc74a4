// SPDX-License-Identifier: Apache-2.0

// Package release holds today's code to what the releases promised: programs written against them keep working, and what they stored
// opens whole.
//
// Start with All. For each release, testdata has what command record took from it, so that the tests here need neither git nor Docker:
//
//   - surface.txt: its variables, commands, flags, exit codes, routes, JSON keys, SQL functions and metrics (surface.go)
//   - exports.zst: its exported Go names, for apidiff (exports.go)
//   - raft.zst: entries of raft's log, each with a hash of the state that the release made of it (raftlog.go)
//
// These files never change after a release. If a test here fails, the code is wrong. The tests on containers are in
// e2e/releases_test.go.
package release
