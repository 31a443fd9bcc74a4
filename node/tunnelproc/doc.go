// SPDX-License-Identifier: Apache-2.0

// Package tunnelproc serves the gateways' tunnels to a node's Postgres (PROTOCOL 16.43) in a separate process, so that no client
// can delay a heartbeat or the lease. Tunnels arrive at the raft port. PID 1 reads only their first byte, and then passes
// the socket on, with all that the child needs for it. The child never gets the members' secret.
//
// supervisor.go is PID 1's end and child.go the child.
package tunnelproc
