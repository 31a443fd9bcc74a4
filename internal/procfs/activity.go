// SPDX-License-Identifier: Apache-2.0

package procfs

import "strings"

// A shutdown with a large checkpoint may take minutes, so a fixed timeout cannot tell a slow one from one that is
// stuck. The postmaster's children in /proc can: they keep exiting, or the checkpointer keeps working.

// ShutdownWatch tells whether a postmaster's shutdown, or the checkpoint before it, advances. Its zero value is ready.
type ShutdownWatch struct {
	fewest  int    // children at any look, plus one; zero: there was no look yet
	cpuTime uint64 // of the checkpointer
}

// Advances reports whether, since the last call, children have exited, or the checkpointer has run or is waiting for
// the CPU or the disk. A WAL sender that spins while it waits for its standby does not count.
func (w *ShutdownWatch) Advances(children []Process) bool {
	advances := w.fewest == 0 || len(children)+1 < w.fewest
	if advances {
		w.fewest = len(children) + 1
	}
	for _, c := range children {
		if Classify(c.Title) == KindAuxiliary && strings.HasPrefix(tail(c.Title), "checkpointer") {
			advances = advances || c.cpuTime != w.cpuTime || c.State == 'R' || c.State == 'D'
			w.cpuTime = c.cpuTime
		}
	}
	return advances
}
