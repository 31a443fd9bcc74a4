// SPDX-License-Identifier: Apache-2.0

// Package gatewayproc runs the gateway of a node in a process of its own: its thousands of connections must not share one with the
// lease. Process 1 opens the ports and hands them down. So newcomers wait in the kernel while the child is started again,
// after it has died or after a stop of Postgres has killed every process (PROTOCOL 4.5.b).
//
// Doors (doors.go) is process 1's end, Serve (child.go) the child. The child learns what it needs over a socket, which nobody can
// read from SQL. The end of that socket tells it to let nobody in any more.
package gatewayproc
