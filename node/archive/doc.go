// SPDX-License-Identifier: Apache-2.0

// Package archive connects a node to package backup, which runs in a child process: compression and uploads must not
// share a process with the lease.
//
// Start with supervisor.go, the side of PID 1. It sends the child the cluster's state (state.go) after every change,
// relays the child's status, and reports a stalled archive (stall.go). child.go is the child. restore.go bootstraps a
// cluster from a backup, in PID 1, and config.go checks the settings.
package archive
