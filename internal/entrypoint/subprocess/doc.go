// SPDX-License-Identifier: Apache-2.0

// Package subprocess runs a part of a node in a process of its own, because it must not share one with the lease: the gateway, with its
// thousands of connections, and the backups. Any fence may kill such a process, and it is started again.
//
// It learns what it needs over a socket, as lines of JSON, which nobody can read from SQL. The end of that socket tells it that it is
// not needed any more.
package subprocess
