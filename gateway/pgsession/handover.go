// SPDX-License-Identifier: Apache-2.0

package pgsession

// A commit with a lowered synchronous_commit is reported before any standby has it, so a crash may lose it, and its session
// must not go on as if nothing had happened. In a "handover", the primary stops on purpose and passes on all its WAL. Whether
// that has worked is known only when the next primary serves. So such a session is judged twice (PROTOCOL 16.13.b): it ends
// with its server unless a handover is under way, and the gateway resumes it only if that was complete.

// handover is what a session knows of a planned loss of its server.
type handover struct {
	expected bool // from ExpectHandover to the end of ServerLost
}

// ExpectHandover records that the server was about to stop on purpose. It precedes ServerLost.
func (s *Session) ExpectHandover() { s.handover.expected = true }

// WeakenCommits records that the session has a synchronous_commit of its own.
func (s *Session) WeakenCommits() { s.weakCommits = true }

// NeedsHandover reports whether the session may be resumed only if its last server has handed over all its WAL.
func (s *Session) NeedsHandover() bool { return s.weakCommits }
