// SPDX-License-Identifier: Apache-2.0

// Package gatewayproc runs a node's gateway in a separate process, so that thousands of connections cannot delay the
// lease. PID 1 opens the ports and passes them on. New clients therefore wait in the listen queue while the child
// restarts, after a crash or after a fence has killed every process (PROTOCOL 4.5.b).
//
// supervisor.go is PID 1's end and child.go the child. The child gets its configuration over a socket, which cannot be
// read from SQL. EOF on that socket tells it to stop accepting clients.
package gatewayproc
