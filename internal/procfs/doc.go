// SPDX-License-Identifier: Apache-2.0

// Package procfs reads /proc. It finds a postmaster's children, classifies them by process title, and terminates
// selected ones. tree.go lists all processes, for killing and reaping.
//
// Two protocol rules rest on it: the fence terminates every WAL receiver (5.2.b), and the gate every session (1.10).
// Both use Terminator, which must not miss a process. So it scans all of /proc: the kernel's "children" file may omit a
// living child while its siblings exit.
//
// A session's title contains its role, database and client host, and users choose the first two. Classify ensures that
// no such name makes a session look like an auxiliary process. A child that has not set its title is KindUntitled, and
// may become anything. Under an emulator /proc shows no titles, and emulated.go reads them from memory.
//
// Start with terminate.go and title.go.
package procfs
