// SPDX-License-Identifier: Apache-2.0

package pgsession

// Decides whether the requests that a lost server has not answered may have committed. The server may have got anywhere
// in them, so one is "certain" to be rolled back only if it could not commit even by running to its end. All others are
// "in doubt". Requests are judged by "batch": the messages up to a Sync or a simple Query. A batch's "effects" say for
// each of its statements whether that begins, commits or rolls back a transaction.

// InDoubt reports whether an unanswered batch may have committed.
func (s *Session) InDoubt() bool {
	for i, o := range s.batchOutcomes() {
		if !o.certain && !s.batches[i].failed {
			return true
		}
	}
	return s.tracking == trackingNothing
}

// batchOutcome is the result of a batch that was not fully answered.
type batchOutcome struct {
	certain bool // it is known to be rolled back
	state   byte // transaction status after it, if the server got that far
}

// reportedStatus returns the transaction status to report. If a possible COMMIT stood among other statements, it is
// txFailed: what follows must not commit without the rest.
//
// begun means that a transaction block was open before the batch. bt.failedAt is the type of the extended-protocol
// message that has failed (E is Execute), and bt.ran means that some statement has completed.
func (o batchOutcome) reportedStatus(begun bool, bt *batch) byte {
	alone := len(bt.effects) == 1 && bt.effects[0].kind == txCommit
	// After an error the server has discarded the rest of the batch, which may include the end of the transaction.
	discarded := bt.failedAt != 0 && (bt.failedAt != 'E' || len(bt.effects) > 1)
	begins := bt.ran && len(bt.effects) > 0 && bt.effects[0].kind == txBegin
	if o.state == txOpen || ((begun || begins) && discarded) || (begun && (!o.certain || bt.trace == provedRolledBack) && !alone) {
		return txFailed
	}
	return o.state
}

// batchOutcomes judges all batches. Whatever precedes an in-doubt COMMIT in its transaction is in doubt too.
func (s *Session) batchOutcomes() []batchOutcome {
	all, state := make([]batchOutcome, len(s.batches)), s.txStatus
	for i, bt := range s.batches {
		all[i] = bt.outcome(state)
		state = all[i].state
	}
	for i := len(all) - 2; i >= 0; i-- {
		if all[i].state != txIdle && !all[i+1].certain {
			all[i].certain = false
		}
	}
	return all
}

// outcome judges one batch in isolation. Without the next primary's WAL, the only certainty is that an open
// transaction without a COMMIT was rolled back.
func (bt *batch) outcome(state byte) batchOutcome {
	if state == txFailed && bt.failedAt != 0 && !bt.ran { // its COMMIT or ROLLBACK was discarded
		return batchOutcome{true, txFailed}
	}
	// begun: the batch runs in a transaction block. ends: how it ends that, or txUnknown if more follows the end.
	ends, begun := txNone, state != txIdle
	for i, e := range bt.effects {
		if e.toSavepoint && state == txFailed {
			state = txOpen // after ROLLBACK TO SAVEPOINT, a COMMIT counts
		}
		switch {
		case i == 0 && e.kind == txBegin && !begun:
			begun = true
		case ends != txNone: // what follows starts a new transaction
			ends = txUnknown
		default:
			ends = e.kind
		}
	}
	switch {
	// onlyReads was proved by the next server. Resets are those of a connection pool, such as DISCARD ALL.
	case !begun && (len(bt.effects) == 0 || bt.onlyReads || bt.onlyResets()): // nothing was written
		return batchOutcome{true, txIdle}
	case begun && ends == txNone && (state == txFailed || bt.failed):
		return batchOutcome{true, txFailed}
	case begun && ends == txNone:
		return batchOutcome{true, txOpen}
	case begun && ends == txRollback, state == txFailed && ends == txCommit: // such a COMMIT rolls back
		return batchOutcome{true, txIdle}
	}
	// It may have committed, unless the next primary's WAL has shown otherwise.
	return batchOutcome{bt.trace == provedRolledBack, txIdle}
}
