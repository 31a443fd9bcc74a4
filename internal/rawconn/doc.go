// SPDX-License-Identifier: Apache-2.0

// Package rawconn reads and writes TCP connections with raw system calls, which bypass Go's scheduler. They never
// block, as the socket is non-blocking. Regular ones wake sysmon, which then moves the work between threads: that was a
// quarter of the CPU time of an idle node, and of a busy gateway. Start with conn.go; buffer.go lends buffers to readers.
package rawconn
