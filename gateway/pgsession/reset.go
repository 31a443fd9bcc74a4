// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// A connection pool "resets" a session for its next user, as with DISCARD ALL. Npgsql's pool sends that together with
// the next statement. But the gateway adds its "probe", the statement by which it can find a commit after a failover,
// only to a request that is the only unanswered one. So an autocommit write waits for the reset's answer
// (PROTOCOL 17.7).

// CutReset splits a client's messages after a leading query that may be a pool's reset. Otherwise rest is empty.
func CutReset(b []byte) (first, rest []byte) {
	if m := firstMessage(b); m.kind == 'Q' && len(m.all) < len(b) && b[len(m.all)] != 'X' && hasWord(borrow(m.body), "discard", "reset") {
		return m.all, b[len(m.all):]
	}
	return b, nil
}

// Resetting reports whether a reset is all that is unanswered.
func (s *Session) Resetting() bool {
	if len(s.batches) != 1 || s.txStatus != txIdle {
		return false
	}
	bt := s.batches[0]
	return bt.end == 'Q' && bt.messages == 1 && !bt.verbs.writes && slices.ContainsFunc(bt.effects, effect.isReset)
}

// AwaitsReset reports whether a client's messages have an autocommit write, and follow such a reset.
func (s *Session) AwaitsReset(next []byte) bool {
	return s.Resetting() && s.hasAutocommitWrite(next)
}

// hasAutocommitWrite reports whether messages that are not tracked yet have a write before any BEGIN.
func (s *Session) hasAutocommitWrite(next []byte) bool {
	begun, writes := false, false
	eachMessage(next, func(m message) {
		v := s.peekVerb(m)
		begun = begun || v == verbBegin
		writes = writes || (!begun && (v == verbDML || v == verbWritingQuery))
	})
	return writes
}
