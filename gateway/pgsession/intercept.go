// SPDX-License-Identifier: Apache-2.0

package pgsession

// If a server is lost while its client is idle in a transaction, the client cannot be told at once: the protocol has
// errors only as responses. So the gateway answers the next statement itself with that error, and then behaves as
// Postgres does: it discards messages until the next Sync. Letters are message types: Q is Query, P Parse, B Bind, C
// Close, H Flush, S Sync, X Terminate, and 3 CloseComplete.

// MustIntercept reports whether the gateway itself must answer the client's next messages.
//
// txLost means that its transaction is lost and it has not been told, and skipping that it has had an error and has yet
// to send Sync. deferredError is the error for a client that was between two messages before a Sync, and awaited no
// response.
func (s *Session) MustIntercept() bool { return s.txLost || s.skipping || s.deferredError != nil }

// Intercept answers the messages of a client that has yet to learn that its transaction is lost. It returns the messages
// left for the server, and the response.
func (s *Session) Intercept(b []byte) (left, toClient []byte) {
	for len(b) > 0 && s.MustIntercept() {
		m := firstMessage(b)
		if s.txLost && !s.skipping && s.isRollback(m) {
			s.txLost, s.txStatus = false, txFailed
			break // the next server is put into a failed transaction, and answers ROLLBACK itself
		}
		b = b[len(m.all):]
		switch {
		case s.skipping && m.kind != 'S', isCopyMessage(m), m.kind == 'H', m.kind == 'X':
		case s.skipping:
			s.skipping = false
			toClient = s.appendReady(toClient)
		case s.deferredError != nil:
			toClient, s.deferredError = s.answerWithError(toClient, m, s.deferredError), nil
		case m.kind == 'S':
			toClient = s.appendReady(toClient)
		case m.kind == 'C': // some drivers send this before a ROLLBACK
			toClient = append(toClient, encode('3', nil)...)
			if len(m.body) > 1 && m.body[0] == 'S' {
				s.closeStatement(cString(m.body[1:]))
			}
		default:
			s.txLost, s.txStatus = false, txFailed
			toClient = s.answerWithError(toClient, m, s.lostWorkError("ERROR", true, false))
		}
	}
	return b, toClient
}

// answerWithError answers a message with an error, as Postgres would.
func (s *Session) answerWithError(toClient []byte, m message, why []byte) []byte {
	if k := s.kindOf(m); k == txCommit || k == txRollback {
		s.txStatus = txIdle
	}
	if m.kind == 'Q' || (m.kind == 'P' && cString(m.body) == "") { // these drop the unnamed statement even if they fail
		s.closeStatement("")
	}
	toClient, s.skipping = append(toClient, why...), !oneOf(m.kind, readyTypes)
	if s.skipping {
		return toClient
	}
	return s.appendReady(toClient)
}

func (s *Session) isRollback(m message) bool { return s.kindOf(m) == txRollback }

// kindOf returns what a message does to the transaction, if it holds a single statement.
func (s *Session) kindOf(m message) txKind {
	var all []effect
	switch m.kind {
	case 'Q':
		all = classify(cString(m.body))
	case 'P':
		_, rest := cutCString(m.body)
		all = classify(cString(rest))
	case 'B':
		_, rest := cutCString(m.body)
		all = s.lookupStatement(cBytes(rest)).executionEffects()
	}
	if len(all) != 1 {
		return txNone
	}
	return all[0].kind
}
