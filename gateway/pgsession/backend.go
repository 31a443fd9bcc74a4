// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
)

// Reads the server's messages on their way to the client, and matches them to the oldest batch of requests. When that is
// fully answered, its effects become the session's state. Letters are the message types of the PostgreSQL protocol: Z is
// ReadyForQuery, C CommandComplete, E ErrorResponse, N NoticeResponse, S ParameterStatus, A NotificationResponse, 1
// ParseComplete, 2 BindComplete, 3 CloseComplete, and t, T and n are the answers to a Describe.
//
// A "batch" is the client's messages that one ReadyForQuery answers, and its "effects" are what its statements do to
// the session. To "pin" a session is to note that it cannot be resumed on another server.

// TrackBackend tracks backend messages, and returns the bytes to forward to the client. A FATAL error is withheld: what it
// means for the client depends on why the server ended.
func (s *Session) TrackBackend(b []byte) []byte {
	// First the responses to what the gateway has added to the client's messages are removed: a Parse of a statement
	// that had not fitted its tables (stale.go), and the "probe" that makes a commit findable (probe.go).
	if s.stale.retried != nil {
		var fits bool
		if b, fits = s.stale.filter(b); !fits {
			s.phase = sessionEnded
			return encodeError("FATAL", "08007", errSignatureChanged.Error()+": check whether your change was committed before you retry it")
		}
	}
	if s.trace.probe.phase != noProbe {
		if trailingFatal(b) == nil {
			s.delivery = deliveryAnswered
		}
		b = s.trace.filter(b)
	}
	if last := trailingFatal(b); last != nil && (len(s.batches) == 0 || !s.batches[0].answered) {
		s.lastFatal = bytes.Clone(last)
		return b[:0] // the client has seen no response yet, so the batch can be retried
	}
	var out []byte // output for b[:from]
	from, at := 0, 0
	for at < len(b) {
		m := firstMessage(b[at:])
		if isFatal(m) {
			s.lastFatal = bytes.Clone(m.all)
			break // nothing follows
		}
		if instead := s.trackMessage(m); instead != nil {
			out = slices.Concat(out, b[from:at], instead)
			if s.Ended() {
				return out
			}
			from = at + len(m.all)
		} else if isRow(m.kind) { // the further rows of the client's result change nothing
			at += rowsLength(b[at+len(m.all):])
		}
		at += len(m.all)
	}
	if from == 0 {
		return b[:at]
	}
	return append(out, b[from:at]...)
}

func isFatal(m message) bool {
	return m.kind == 'E' && slices.Contains([]string{"FATAL", "PANIC"}, errorField(m.body, 'V'))
}

// endsSession reports whether m is a server's last message. A function can raise any SQLSTATE, but not from quickdie.
func endsSession(m message) bool {
	return isFatal(m) || (m.kind == 'N' && errorField(m.body, 'R') == "quickdie")
}

// trackMessage tracks one message. It returns what to send in its place, which may be empty, or nil.
func (s *Session) trackMessage(m message) []byte {
	// The responses to the gateway's own statements are not for the client.
	if s.trackOwn(m) {
		if s.Ended() { // only a count of its locks can do that
			return uncountedFatal
		}
		return []byte{}
	}
	// A query that was lost with the last server runs again, in a read-only transaction that the client must not see.
	if s.reread == rereadRunning {
		if instead := s.trackReread(m); instead != nil {
			s.trackResponse(firstMessage(instead))
			return instead
		}
	}
	return s.trackResponse(m)
}

// trackResponse tracks a response to the client. It returns an error to send in its place, or nil.
func (s *Session) trackResponse(m message) (instead []byte) {
	// s.pipe matches responses to single messages. dropped counts those that turn out to get no ReadyForQuery.
	if s.tracking != trackingNothing {
		asked := s.pipe.next()
		if dropped, sure := s.pipe.trackResponse(m); !sure || !s.realignBatches(m.kind, asked, dropped) {
			s.markOutOfSync()
		}
	}
	if s.tracking == trackingNothing {
		// commitError is what the client must get if it commits a transaction that was lost with an earlier server.
		if s.commitError != nil { // its COMMIT would go unnoticed, and look successful
			s.phase = sessionEnded
			return inDoubtFatal
		}
		return nil
	}
	switch m.kind {
	case 'S':
		name, rest := cutCString(m.body)
		s.recordParameter(name, cString(rest))
		return nil
	case 'A': // a function may have run LISTEN
		if !slices.ContainsFunc(s.holds, func(h hold) bool { return h.why == pinListen }) {
			s.pin(pinListen)
		}
		return nil
	case 'N':
		return nil
	}
	bt := s.batches[0]
	switch m.kind {
	case 'Z':
		implicit := m.body[0] == txOpen && bt.staysImplicit(s.txStatus)
		s.finishBatch(bt, m.body[0])
		if implicit {
			s.markOutOfSync()
		}
	case 'E':
		bt.failed = true
		instead = s.endForSequence(m)
		// The gateway has provoked this error, for a prepared statement that no longer fits its tables.
		if s.stale.caused(m) {
			instead = staleError
		}
	case 'C':
		instead, bt.ran, bt.completed = s.lostCommitError(bt), true, bt.completed+1
	case '1', '3':
		bt.confirmed++
	case 't', 'T', 'n':
		bt.trackDescription(m)
	}
	bt.answered, s.delivery = true, deliveryAnswered
	return instead
}

// staysImplicit reports whether the transaction that is open after a batch may be implicit. PostgreSQL 18 leaves an
// Execute's transaction open after a simple query and reports a block, although the next Sync commits it.
func (bt *batch) staysImplicit(before byte) bool {
	if bt.end == 'S' || !bt.executes {
		return false
	}
	begun := before != txIdle
	for _, e := range bt.effects {
		begun = e.kind == txBegin || (begun && e.kind == txNone)
	}
	return !begun
}

// realignBatches realigns the batches with the ReadyForQuery messages to come, after a response of type got to a
// message of type asked. It reports whether their effects are still known.
func (s *Session) realignBatches(got, asked byte, dropped int) bool {
	switch {
	case got == 'E' && oneOf(asked, extendedTypes):
		return s.skipToSync(asked, dropped)
	case dropped == 0:
	case asked == 'Q': // the remaining cases are Syncs that a COPY ignores
		s.dropBatches(dropped)
	default:
		s.dropBatches(dropped - 1)
		s.batches[0].end = 0
		if len(s.batches) > 1 {
			if !s.batches[1].onlySync() {
				return false
			}
			s.dropBatches(1)
			s.batches[0].end = 'S'
		}
	}
	return true
}

// skipToSync handles an error in the extended query protocol: the server discards the oldest batch up to the next Sync.
func (s *Session) skipToSync(asked byte, dropped int) bool {
	bt, last := s.batches[0], min(dropped, len(s.batches)-1)
	bt.failedAt = asked
	bt.dropsUnnamed = bt.dropsUnnamed || bt.failureDropsUnnamed(asked)
	// unmade means that the server has discarded a Parse or Close, which later batches were assumed to follow.
	unmade := slices.ContainsFunc(s.batches[:last+1], func(bt *batch) bool { return bt.confirmed < bt.requested })
	s.dropBatches(last)
	bt.statements = slices.DeleteFunc(bt.statements, func(p preparedStatement) bool { return p.position > bt.confirmed })
	bt.end = 'S'
	if s.pipe.skipping {
		bt.end = 0
	}
	// A later batch may then run an older statement of the same name than was assumed.
	return !unmade || !slices.ContainsFunc(s.batches[1:], func(bt *batch) bool { return bt.bindsUnconfirmed })
}

// dropBatches discards the n batches after the oldest.
func (s *Session) dropBatches(n int) {
	for _, bt := range s.batches[1 : 1+n] {
		s.pendingBytes -= bt.pendingBytes
	}
	s.batches = slices.Delete(s.batches, 1, 1+n)
}

// markOutOfSync gives up matching responses to requests. From now on messages are only forwarded, and the session ends
// with its server (PROTOCOL 16.16).
func (s *Session) markOutOfSync() {
	s.Pin("a message sequence that the gateway cannot track")
	s.tracking, s.batches, s.pipe, s.pendingBytes = trackingNothing, nil, pipeline{}, 0
	if s.txStatus != txFailed {
		s.commitError = nil
	}
}

// recordParameter records a ParameterStatus message.
func (s *Session) recordParameter(name, value string) {
	if _, known := s.reportedBeforeTx[name]; !known {
		s.reportedBeforeTx[name] = s.reported[name]
	}
	s.reported[name], s.context = value, ""
}

// trailingFatal returns the server's session-ending message if only ParseComplete, BindComplete and descriptions
// precede it, and otherwise nil. Postgres buffers those until it has a row or exits.
func trailingFatal(b []byte) (last []byte) {
	for len(b) > 0 {
		m := firstMessage(b)
		switch {
		case endsSession(m):
			return m.all
		case !oneOf(m.kind, "12tTn"): // usually true for the first message
			return nil
		}
		b = b[len(m.all):]
	}
	return nil
}

// finishBatch handles the ReadyForQuery that ends a batch.
func (s *Session) finishBatch(bt *batch, state byte) {
	before := s.txStatus
	s.txStatus, s.begin = state, nil
	// The client has gone on from its lost transaction, so a later COMMIT is no longer that one's. refused marks a
	// COMMIT that has got commitError.
	if !bt.refused && (bt.ran || (len(bt.effects) > 0 && (before != txFailed || state != txFailed))) {
		s.commitError = nil
	}
	// If the batch is just a BEGIN, the client has seen no data, and the transaction can begin again on another server.
	if before == txIdle && state == txOpen && slices.Equal(bt.effects, beginEffects) && !bt.preparesNamed() && !slices.ContainsFunc(bt.statements, preparedStatement.isNotBegin) {
		s.begin = copyTo(&s.spare.begin, bt.retryBytes)
	}
	s.batches = s.batches[1:]
	s.pendingBytes -= bt.pendingBytes
	bt.dropsUnnamed = bt.dropsUnnamed || bt.end == 'Q'
	s.recordPrepared(bt)
	s.recordHolds(bt, before)
	s.recordCommands(bt)
	s.trace.finishBatch(bt, state)
	if len(s.batches) == 0 {
		s.schema.finishBatch(bt, state)
		s.level.finishBatch(state)
	}
	if bt.preparesNamed() && slices.ContainsFunc(bt.effects, func(e effect) bool {
		return e.resets > resetStatement || (e.resets == resetStatement && findStatement(bt.statements, []byte(e.name)) != nil)
	}) {
		s.pin("DEALLOCATE in a pipeline") // which statements remain depends on their order
	}
	s.recordSettings(bt, before)
	if state == txIdle {
		s.pendingSettings = nil
		clear(s.reportedBeforeTx)
	}
	if state != txOpen && len(s.batches) == 0 {
		clear(s.portals)
	}
	bt.reset()
}
