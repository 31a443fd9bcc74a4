// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// The batch is the unit in which requests are judged when their server is lost. One can be "retried", that is, sent to
// the next server, only if it cannot have committed anything and the client has seen none of its response. Its
// "effects" are what its statements do to the session and the transaction, in their order. Single letters are message
// types of the protocol: S is Sync.

// batch is a sequence of frontend messages that one ReadyForQuery answers.
type batch struct {
	effects          []effect
	retryBytes       []byte              // its messages, while they can be retried
	parses           []byte              // backs the Parse messages of its unnamed statements
	begun            bool                // only a BEGIN precedes it in its transaction
	noRetry          bool                // it may have had an effect, is too long, or was retried already
	end              byte                // type of its last message; zero: not sent yet
	cancelled        bool                // the client has sent a CancelRequest
	answered         bool                // the client has received part of the response
	failed           bool                // the response includes an error
	failedAt         byte                // type of the failed message, if the rest was discarded
	ran              bool                // a CommandComplete has arrived
	completed        int                 // how many have
	onlyReads        bool                // a server has proved that it cannot have written
	refused          bool                // it is a COMMIT that the gateway answered with an error
	runs             bool                // it does more than prepare and describe statements
	doesWork         bool                // it involves a statement other than BEGIN and ROLLBACK
	executes         bool                // it has an Execute
	bindsUnconfirmed bool                // it binds a statement that an earlier batch has yet to prepare
	dropsUnnamed     bool                // it destroys the unnamed statement
	commitDoubt      CommitDoubt         // why its commit may be reported without being replicated
	verbs            batchVerbs          // whether its statements are expected to read or to write
	trace            commitTrace         // whether its commit can be found in the WAL
	messages         int                 // how many it has
	unflushed        int                 // messages since the last Flush, without Sync
	lastBound        []byte              // the Parse message of the statement that it has bound last, if known
	statements       []preparedStatement // statements prepared or closed, in order
	requested        int                 // Parse and Close messages sent
	confirmed        int                 // how many of those the server has confirmed
	pendingBytes     int                 // its share of Session.pendingBytes

	describesSent     int               // Describe messages sent
	describesAnswered int               // how many of those are answered
	pendingDescribes  []pendingDescribe // those whose responses are recorded
}

func (bt *batch) isComplete() bool { return bt.end != 0 }
func (bt *batch) onlySync() bool   { return bt.end == 'S' && bt.messages == 1 }
func (bt *batch) size() int        { return len(bt.statements) + len(bt.effects) + len(bt.pendingDescribes) }

// saveForRetry saves a message of a batch that can be retried. An autocommit statement is saved too, because the next
// server may prove that it only reads.
func (bt *batch) saveForRetry(m message) {
	harmless, _ := bt.isRetrySafe(bt.begun)
	// A long message exceeds the buffer, so only its start is here.
	if bt.noRetry || m.long || len(bt.retryBytes)+len(m.all) > maxRetryBytes || (!harmless && !bt.mayOnlyRead()) {
		bt.forbidRetry()
		return
	}
	bt.retryBytes = append(bt.retryBytes, m.all...)
}

func (bt *batch) forbidRetry() {
	bt.noRetry, bt.retryBytes = true, emptied(bt.retryBytes, maxSpareBytes)
}

// currentBatch returns the batch that the client's next message belongs to.
func (s *Session) currentBatch() *batch {
	n := len(s.batches)
	if n > 0 && !s.batches[n-1].isComplete() {
		return s.batches[n-1]
	}
	if n == 0 {
		// s.spare is memory for reuse. s.begin is set while the open transaction has had nothing but its BEGIN
		// answered.
		s.batches = s.spare.firstBatch()
		s.batches[0].begun = s.begin != nil
		return s.batches[0]
	}
	bt := &batch{}
	if n < maxRetryBatches { // later ones of a pipeline do not count as part of a transaction that can begin again
		_, bt.begun = s.batches[n-1].isRetrySafe(s.batches[n-1].begun)
	}
	s.batches = append(s.batches, bt)
	return bt
}

// onlyResets reports whether a batch is the reset of a connection pool, which writes nothing. DISCARD ALL must stand alone.
func (bt *batch) onlyResets() bool {
	return len(bt.effects) > 0 && !slices.ContainsFunc(bt.effects, func(e effect) bool {
		return !e.isReset() || (e.resets == resetEverything && len(bt.effects) > 1)
	})
}

// isRetrySafe reports whether a batch has no effect without a later COMMIT: it is a ROLLBACK or a reset, or runs
// entirely inside a transaction. open reports whether that transaction is open after it.
func (bt *batch) isRetrySafe(begun bool) (harmless, open bool) {
	for i, e := range bt.effects {
		switch {
		case e.kind == txBegin && !begun && i == 0:
			begun = true
		case e.kind == txRollback && i == 0:
			begun = false
		case e.kind == txNone && begun, bt.onlyResets():
		default:
			return false, false
		}
	}
	return true, begun
}

// isPrepareOnly reports whether a batch is incomplete and has executed nothing. Some drivers prepare and describe a
// statement, and execute it later.
func (bt *batch) isPrepareOnly() bool { return !bt.isComplete() && !bt.runs && !bt.failed }

// preparesNamed reports whether a batch prepares a named statement. The next server gets that anyway.
func (bt *batch) preparesNamed() bool {
	return slices.ContainsFunc(bt.statements, func(p preparedStatement) bool { return p.name != "" })
}
