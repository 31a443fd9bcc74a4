// SPDX-License-Identifier: Apache-2.0

package pgsession

import "bytes"

// The values of currval and lastval cannot be carried to another server. That need not keep a session from being
// resumed: there each is either right, after another nextval, or undefined, which is an error (PROTOCOL 16.13).

const msgLostSequence = "the primary has changed, and this session has lost its currval and lastval"

// endForSequence ends a resumed session that misses such a value, since its client might go on after a mere error. It
// returns what the client gets in place of the server's error, or nil.
func (s *Session) endForSequence(m message) []byte {
	// It must have lost a server before, and the error must be object_not_in_prerequisite_state from one of those
	// functions.
	if s.commits.server == 0 || errorField(m.body, 'C') != "55000" {
		return nil
	}
	if routine := errorField(m.body, 'R'); routine != "currval_oid" && routine != "lastval" {
		return nil
	}
	s.phase = sessionEnded
	if s.InDoubt() { // a later statement of a pipeline
		return encodeError("FATAL", "08007", "check whether your later changes were committed: "+msgLostSequence)
	}
	return encodeError("FATAL", "57P01", msgLostSequence)
}

// MayReadSequence reports whether a client's messages name currval or lastval. A switchover lets them pass, because drivers
// ask for the key of a row after its INSERT has committed.
func MayReadSequence(b []byte) bool {
	b = bytes.ToLower(b)
	return bytes.Contains(b, []byte("currval(")) || bytes.Contains(b, []byte("lastval("))
}
