// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"maps"
	"slices"
)

// Decides what the loss of its server means for a client. The cases, from the worst to the best:
//
//  1. The session has state that cannot be made again. It ends, as a direct connection would.
//  2. An unanswered request may have committed. The client gets 08007, and must check before it retries.
//  3. Its work is certainly rolled back. It gets 40001, which invites a retry.
//  4. The unanswered requests had no lasting effect, and the client has seen none of their results. They go to the next
//     server, and the client only waits.
//
// In cases 2 and 3 the gateway writes the responses that Postgres sends for a failed statement, so that the driver
// stays in step, and the session goes on. A "batch" is the client's messages up to a Sync or a simple Query. A session
// in case 1 is called "pinned".

// msgInDoubt must also be true if the server is alive and only the network has failed (PROTOCOL 16.5).
const msgInDoubt = "the server has restarted, changed or become unreachable, and has not answered: " +
	"check whether your change was committed, or still runs, before you retry it"

const (
	msgNotCommitted   = "the server has restarted, changed or become unreachable, and this transaction is not committed"
	msgMayHaveCrashed = ". The server crashed or was stopped by force while this statement ran. A statement can cause a crash, as by " +
		"exhausting memory: check `pgquorum explain` before you run it again"
)

// Errors for a client whose server is lost. The session survives an ERROR, but not a FATAL.
var (
	rolledBackError = encodeError("ERROR", "40001", msgNotCommitted+": retry it")
	inDoubtFatal    = encodeError("FATAL", "08007", msgInDoubt)
)

// serverLostError builds the error for an unanswered batch. certain means that it was rolled back. A statement that may
// have crashed the server does not get 40001, which invites a retry.
func serverLostError(severity string, certain, crashed bool) []byte {
	switch {
	case certain && crashed:
		return encodeError(severity, "57P02", msgNotCommitted+msgMayHaveCrashed)
	case certain:
		return encodeError(severity, "40001", msgNotCommitted+": retry it")
	case crashed:
		return encodeError(severity, "08007", msgInDoubt+msgMayHaveCrashed)
	}
	return encodeError(severity, "08007", msgInDoubt)
}

// Verdict is what the loss of a server means for its client.
type Verdict struct {
	Tell  []byte // to send to the client at once
	Again []byte // to resend to the next server at once: it had no effect
	Proof []byte // for ProveRead at the next server, at once: ReadChecked then decides
	Over  string // why the session ends, as a direct connection would; empty: it continues
}

// InDoubt reports whether the client is told that a statement may have committed.
func (v Verdict) InDoubt() (yes bool) {
	eachMessage(v.Tell, func(m message) { yes = yes || (m.kind == 'E' && errorField(m.body, 'C') == "08007") })
	return yes
}

// ServerLost handles the loss of the server, and decides the outcome of the unanswered batches.
func (s *Session) ServerLost() Verdict {
	defer func() { s.handover.expected = false }()
	crashed := s.mayHaveCrashed()
	s.lastFatal, s.delivery = nil, deliveryUnknown
	// The gateway's own statements and its watch over commits ended with the server.
	s.own, s.reread, s.hidesRest = exchange{}, noReread, false
	s.trace.serverLost()
	s.commits.serverLost()
	s.level.serverLost()
	if s.Ended() {
		return Verdict{Tell: []byte{}, Over: "the client has had its last error"}
	}
	unsynced := len(s.batches) == 1 && !s.batches[0].isComplete() // a healthy server exits without answering that
	if s.phase == clientLeft && (!s.Waiting() || unsynced) {
		return Verdict{Over: "the client has disconnected"}
	}
	// Find out what the functions that the session has called may have done. A command, such as a switchover, is an SQL
	// function of pgquorum that no rollback undoes. judgeLostWork sets routines.lasting for other such work.
	s.judgeCalls()
	if s.commandInDoubt() {
		return Verdict{Tell: encodeError("FATAL", "08007", msgCommandInDoubt), Over: ErrCommandInDoubt.Error()}
	}
	s.judgeLostWork()
	if why := s.pinReason(); why != "" {
		return s.endPinned("it used "+why, crashed)
	}
	if s.changesSettings() && s.InDoubt() { // its current settings are unknown
		return Verdict{Tell: serverLostError("FATAL", false, crashed), Over: "it used " + pinUncertainSetting}
	}
	s.pendingSettings = nil
	// commitError is kept for a later COMMIT of the lost transaction, which must not look successful.
	if (s.txStatus == txOpen && !s.commitHasFailed()) || (s.txStatus == txFailed && s.commitError == nil) {
		s.commitError = s.lostWorkError("ERROR", true, false)
	}
	s.closePrepareOnlyBatch()
	var again []byte
	// Work that may have had an effect outside its transaction must not run twice.
	if mayDouble := s.routines.lasting && s.runsStatements(); !crashed && !mayDouble {
		again = s.retryMessages()
	}
	// An autocommit query is in doubt unless the next server proves that it only reads, so its verdict has to wait.
	if proof := s.readProof(); again == nil && proof != nil {
		if crashed {
			// The proof may still remove the doubt, but the query is not run again.
			s.reread = rereadBarred
		}
		return Verdict{Proof: proof}
	}
	return s.decideBatches(crashed, again)
}

// commitHasFailed reports whether the client has its server's error for COMMIT, and lacks only the ReadyForQuery.
func (s *Session) commitHasFailed() bool {
	if len(s.batches) != 1 {
		return false
	}
	bt := s.batches[0]
	return bt.failed && slices.Equal(bt.effects, commitEffects) && bt.outcome(s.txStatus).reportedStatus(true, bt) == txIdle
}

// decideBatches decides about the unanswered batches of a session that can be resumed. again is the result of
// retryMessages.
func (s *Session) decideBatches(crashed bool, again []byte) Verdict {
	// psql and pg_restore go on with the next statement after an error, so only the end of the connection stops them.
	// s.begin is set while a transaction has had only its BEGIN answered, and so can begin again unnoticed.
	if s.runsScript() && ((s.txStatus != txIdle && s.begin == nil) || (again == nil && len(s.batches) > 0)) {
		return Verdict{Tell: s.lostWorkError("FATAL", !s.InDoubt(), crashed), Over: "the client would continue after an error"}
	}
	if again != nil {
		if s.txStatus == txOpen && s.begin == nil {
			s.txStatus = txFailed // the next server is put into this state, and answers ROLLBACK itself
		}
		for _, bt := range s.batches {
			bt.noRetry = bt.doesWork // work is retried only once, because it may be the cause
		}
		s.countWrite(len(again), true)
		return Verdict{Again: again}
	}
	if len(s.batches) == 0 {
		s.txLost = s.txStatus != txIdle && s.begin == nil // a failed transaction has lost its savepoints
		return Verdict{}
	}
	return s.answerAll(crashed)
}

// endPinned ends a pinned session.
func (s *Session) endPinned(why string, crashed bool) Verdict {
	actedOutside := s.hasOpenWork() && s.routines.has(actsOutside)
	if doubtful := s.InDoubt(); doubtful || crashed || actedOutside {
		return Verdict{Tell: s.lostWorkError("FATAL", !doubtful, crashed), Over: why}
	}
	return Verdict{Tell: encodeError("FATAL", "57P01", "the server has restarted, changed or become unreachable, and this session cannot be resumed: "+why), Over: why}
}

// answerAll answers every unanswered batch with the messages that Postgres sends for a failed one.
//
// s.skipping means that the client has had an error in the extended protocol, after which Postgres answers nothing
// until a Sync. asked is the type of a batch's first unanswered message. With s.txLost, the client's next statement
// gets the error.
func (s *Session) answerAll(crashed bool) (v Verdict) {
	s.begin, s.skipping = nil, s.pipe.skipping
	if crashed && bytes.Equal(s.commitError, rolledBackError) {
		s.commitError = serverLostError("ERROR", true, crashed)
	}
	certain, told := true, false // what the last error claimed, and whether there is one
	for i, o := range s.batchOutcomes() {
		bt, begun, asked := s.batches[i], s.txStatus != txIdle, s.pipe.abandonBatch()
		if s.txStatus != txFailed || len(bt.effects) > 0 {
			s.txStatus = o.reportedStatus(begun, bt)
		}
		switch {
		// The client takes it for discarded, but it may have committed.
		case s.skipping && !bt.failed && certain && !o.certain:
			return Verdict{Tell: serverLostError("FATAL", false, crashed), Over: "it used " + pinUnknownTxStatus}
		case s.skipping, bt.failed, bt.onlySync() && (i > 0 || !begun): // the client has its error, or has lost nothing
		default:
			why := s.lostWorkError("ERROR", o.certain, crashed)
			told = true
			s.saveCommitError(bt, o, begun, why)
			if asked == 0 { // the client awaits no response, so its next message gets the error
				s.deferredError = why
				break
			}
			v.Tell, s.skipping, certain = append(v.Tell, why...), oneOf(asked, extendedTypes), o.certain
			bt.dropsUnnamed = bt.dropsUnnamed || bt.failureDropsUnnamed(asked)
		}
		v.Tell = s.endAbandoned(bt, v.Tell)
	}
	s.batches, s.pipe, s.pendingBytes = nil, pipeline{}, 0
	s.txLost = !told && s.txStatus != txIdle // an error of the server has not told it that its savepoints are gone
	return v
}

// endAbandoned ends a batch that the gateway has answered. Like Postgres, it lets a simple query drop the unnamed
// statement, unless the query is skipped.
func (s *Session) endAbandoned(bt *batch, toClient []byte) []byte {
	s.skipping = s.skipping && bt.end != 'S'
	bt.dropsUnnamed = bt.dropsUnnamed || (bt.end == 'Q' && !s.skipping)
	s.recordPrepared(bt)
	if bt.isComplete() && !s.skipping {
		return s.appendReady(toClient)
	}
	return toClient
}

// saveCommitError saves a batch's error for a later COMMIT. An earlier in-doubt error is not downgraded.
func (s *Session) saveCommitError(bt *batch, o batchOutcome, begun bool, why []byte) {
	if (o.certain && s.commitError == nil) || (!o.certain && (begun || s.commitError != nil || slices.ContainsFunc(bt.effects, func(e effect) bool { return e.kind != txNone }))) {
		s.commitError = why
	}
}

// lostCommitError is called at CommandComplete. It returns the error for the client if the statement was the COMMIT of
// a lost transaction. Postgres just answers ROLLBACK, assuming that the client saw the earlier error. But that error
// may have gone to a statement whose response is ignored, such as PHP's DEALLOCATE (PROTOCOL 16.12).
func (s *Session) lostCommitError(bt *batch) []byte {
	switch {
	case s.commitError == nil || s.txStatus == txOpen || bt.ran:
		return nil
	// Outside a transaction too: some clients retry a failed COMMIT.
	case oneOf(s.pipe.next(), readyTypes) && len(bt.effects) == 1 && bt.effects[0].kind == txCommit:
		bt.refused = true
		return s.commitError
	case s.txStatus == txIdle || (len(bt.effects) > 0 && (bt.effects[0].kind == txRollback || bt.effects[0].startsWithRollback)):
		return nil
	}
	s.phase = sessionEnded // the server runs what follows, which it would not after an error
	return inDoubtFatal
}

// appendReady ends a synthesised response with ReadyForQuery. Like Postgres, it first reverts the parameters that were
// local to the transaction: a pooler would pass them on.
func (s *Session) appendReady(toClient []byte) []byte {
	if s.txStatus == txIdle {
		toClient = s.revertParameters(toClient)
	}
	return append(toClient, encode('Z', []byte{s.txStatus})...)
}

func (s *Session) revertParameters(toClient []byte) []byte {
	for _, name := range slices.Sorted(maps.Keys(s.reportedBeforeTx)) {
		toClient = s.appendParameter(toClient, name, s.reportedBeforeTx[name])
	}
	clear(s.reportedBeforeTx)
	return toClient
}

// appendParameter appends a ParameterStatus message.
func (s *Session) appendParameter(toClient []byte, name, value string) []byte {
	s.reported[name], s.context = value, ""
	return append(toClient, encode('S', []byte(name+"\x00"+value+"\x00"))...)
}

// Ended reports whether tracking a backend message has sent the client a FATAL error.
func (s *Session) Ended() bool { return s.phase == sessionEnded }

// closePrepareOnlyBatch closes a batch that has only prepared statements and awaits no response. The client may execute
// them later.
func (s *Session) closePrepareOnlyBatch() {
	if len(s.batches) != 1 || !s.batches[0].isPrepareOnly() || s.pipe.next() != 0 {
		return
	}
	s.recordPrepared(s.batches[0])
	if findStatement(s.batches[0].statements, nil) != nil {
		s.begin = nil // replaying BEGIN would destroy the unnamed statement, so the client retries the transaction
	}
	s.batches, s.pipe, s.pendingBytes = nil, pipeline{}, 0
}

// LastFatal returns the server's session-ending message, if it sent one.
func (s *Session) LastFatal() []byte { return s.lastFatal }

// retryMessages returns the unanswered messages if they had no effect, and can go to another server: a transaction's
// first statements, ROLLBACK, Parse and Describe. It returns nil if there are others, or the client has part of the
// response.
func (s *Session) retryMessages() []byte {
	var all []byte
	begun := s.begin != nil
	for i, bt := range s.batches {
		if i == 0 && s.txStatus == txOpen && !begun && (len(bt.effects) == 0 || bt.effects[0].kind != txRollback) {
			return nil
		}
		harmless, open := bt.isRetrySafe(begun)
		if bt.noRetry || bt.answered || bt.failed || !harmless {
			return nil
		}
		begun = open
		all = append(all, bt.retryBytes...)
	}
	return all
}
