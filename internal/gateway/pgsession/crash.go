// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// segment is how many bytes arrive in one piece on any network, also with the overhead of TLS.
const segment = 1100

// Reset takes note that the server's kernel has reset the connection. Call it before End.
func (s *Session) Reset() { s.reset = true }

// mayHaveCrashed reports whether something that waits for its answer may be what has ended the server (PROTOCOL 16.17). A backend that is
// killed says nothing, and neither does a container or a machine. If it says that another process has crashed, that may be its own parallel
// worker, or one that was killed for the memory that the statement took.
func (s *Session) mayHaveCrashed() bool {
	switch {
	case s.pipe.next() == 0:
		return false
	case s.last != nil && s.last[0] == 'E' && field(s.last[headerSize:], 'C') == "57P01": // it was told to stop, and was well enough to say so
		return false
	case s.reset && s.writes == 1 && s.written <= segment && !s.heard: // a kernel resets the connection of a process that ends with data unread
		return false
	}
	return slices.ContainsFunc(s.groups, func(g *group) bool { return g.works && !g.failed })
}

// wrote counts what goes to the server in one write, since it last had nothing to answer. Nothing was written to it before if fresh is true.
func (s *Session) wrote(bytes int, fresh bool) {
	if fresh {
		s.writes, s.written, s.heard = 0, 0, false
	}
	s.writes, s.written = s.writes+1, s.written+bytes
}

// works reports whether a statement does more than begin or roll back a transaction.
func works(all []effect) bool {
	return slices.ContainsFunc(all, func(e effect) bool { return e.kind != begins && e.kind != rolls })
}
