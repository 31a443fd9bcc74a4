// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// A commit with a lowered synchronous_commit is reported before any standby has it, so a crash may lose it, and its session
// must not go on as if nothing had happened. In a "handover", the primary stops on purpose and passes on all its WAL. Whether
// that has worked is known only when the next primary serves. So such a session is judged twice (PROTOCOL 16.13.b): it ends
// with its server unless a handover is under way, and the gateway resumes it only if that was complete.
//
// A handover can also move two kinds of "holds", the things on a server that otherwise end a session with it: LISTEN
// (listener.go) and advisory locks (locks.go).

// handover is what a session knows of a planned loss of its server.
type handover struct {
	expected  bool   // from ExpectHandover to the end of ServerLost
	locks     *Locks // as counted since the client's last message; nil: they are not
	locksMove bool   // from ExpectLocks to Resumed
}

// ExpectHandover records that the server was about to stop on purpose. It precedes ServerLost.
func (s *Session) ExpectHandover() { s.handover.expected = true }

// WeakenCommits records that the session has a synchronous_commit of its own.
func (s *Session) WeakenCommits() { s.weakCommits = true }

// NeedsHandover reports whether the session may be resumed only if its last server has handed over all its WAL.
func (s *Session) NeedsHandover() bool { return s.weakCommits }

// holdsOnlyMovable reports whether the session may have a hold of this kind, and nothing that no handover can move.
func (s *Session) holdsOnlyMovable(why string) bool {
	return s.inspectable() && slices.ContainsFunc(s.holds, func(h hold) bool { return h.why == why }) &&
		!slices.ContainsFunc(s.holds, func(h hold) bool { return h.why != pinListen && h.why != pinLock })
}

// movesHolds reports whether all holds of the session are ready to move.
func (s *Session) movesHolds() bool {
	stays := func(h hold) bool {
		moves := (h.why == pinListen && s.MovesListener()) || (h.why == pinLock && s.MovingLocks() != nil)
		return !moves
	}
	return s.inspectable() && !slices.ContainsFunc(s.holds, stays)
}

// GoesFirst reports whether the session is to be resumed before other clients work on the next primary.
func (s *Session) GoesFirst() bool { return s.MovesListener() || s.MovingLocks() != nil }

// Resumed records that the session has another server. Its holds move again only after another preparation.
func (s *Session) Resumed() { s.listener, s.handover = listenerMove{}, handover{} }
