// SPDX-License-Identifier: Apache-2.0

// Package subprocess runs the gateway and the backups in child processes, so that they cannot delay the lease. A fence
// may kill such a child at any time, and it is restarted.
//
// supervise.go is the parent's side and child.go the child's. The child gets its configuration as lines of JSON over a
// control socket, which cannot be read from SQL. EOF on that socket tells it that it is no longer needed.
package subprocess
