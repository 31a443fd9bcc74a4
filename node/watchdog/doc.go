// SPDX-License-Identifier: Apache-2.0

// Package watchdog is a small child of PID 1 that suspends the other processes in the container if PID 1 does not
// extend the lease deadline in time (PROTOCOL 4.5.c). It continues them at a later deadline, and kills them if none
// comes. It also holds a copy of every link's socket, so that a peer reads EOF only
// after the whole container is dead (PROTOCOL 6.2.b).
//
// Start with child.go: one thread that polls a socket and a timer. client.go is PID 1's end, and message.go the
// protocol.
//
// The child does not exit when its socket closes without a goodbye. A dying PID 1 closes its files before the kernel
// kills the rest of the container, so exiting would close the links too early, and peers would fail over while backends
// still run. For the same reason the child has no parent-death signal, which fires even earlier, when a thread ends.
package watchdog
