// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"

	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// Answers a commit whose server was lost, once the next primary has searched its WAL for the transaction. The "trace"
// says what to search for: the XID, or the token of a "marker". That is a WAL message which the "probe" has written, a
// statement that the gateway had added to the transaction.
//
//   - If it has committed, the client gets the responses that it still lacks. They are those that had arrived early and
//     were held, or are made up if only one result is possible. Otherwise the client gets 08Q01: committed, but the
//     result is lost.
//   - If not, it counts as rolled back, unless it may have had effects that leave no commit record.
//
// A "batch" is the client's messages up to a Sync or a simple Query. The "catalog" tells what the database's functions
// may do.

// resultLostError is in the class of 08007, so that a client which does not know it does not take it for a rollback.
func resultLostError(severity string) []byte {
	return encodeError(severity, "08Q01", "this change is committed, but its result was lost with the server: do not run it again")
}

// completeWith returns the missing responses of the oldest batch, whose only statement has this command tag and no rows.
func (s *Session) completeWith(tag string) (out []byte) {
	done := encode('C', []byte(tag+"\x00"))
	responses := map[byte][]byte{'P': encode('1', nil), 'B': encode('2', nil), 'C': encode('3', nil), 'D': encode('n', nil), 'E': done, 'Q': done}
	for _, kind := range s.pipe.oldestBatch() {
		out = append(out, responses[kind]...)
	}
	return out
}

// UnansweredCommit returns how to find the transaction that the oldest batch may have committed. It and then Committed or
// NotCommitted are called before ServerLost (PROTOCOL 17.9).
func (s *Session) UnansweredCommit() (trace committrace.Trace, ok bool) {
	if len(s.batches) == 0 {
		return trace, false
	}
	t, bt := &s.trace, s.batches[0]
	// Only a batch that ends a transaction with a probe can be found. The survey is an earlier query for the WAL
	// position from which to search.
	if (bt.trace != tracedCommit && bt.trace != tracedAutocommit) || bt.failed || !bt.isComplete() {
		return trace, false
	}
	trace = (committrace.Trace{Timeline: t.survey.timeline, From: t.survey.flushed, XID: t.tx.xid})
	if t.method() == byMarker {
		trace.Token = bytes.Clone(t.token[:])
	}
	return trace, trace.XID != 0 || trace.Token != nil
}

// EarlyResults returns the first of these backend messages, as far as TrackBackend keeps them from the client until a commit is reported.
func (s *Session) EarlyResults(b []byte) []byte {
	p, n := &s.trace.probe, 0
	// holds is set for an autocommit statement, whose results the gateway has the server send before the commit. The
	// letters below are the types of such results.
	if p.phase != probeSent || !p.holds {
		return nil
	}
	for n < len(b) && oneOf(b[n], "123ntTDC") && len(p.held)+n+len(firstMessage(b[n:]).all) <= maxHeldBytes {
		n += len(firstMessage(b[n:]).all)
	}
	return b[:n]
}

// ResultNeedsCatalog reports whether that batch's result is lost, but may follow from its statement and the catalog.
func (s *Session) ResultNeedsCatalog() bool {
	return !s.batches[0].verbs.notOneRow && s.trace.probe.ahead > 0
}

// Committed ends that batch as its server would have, and returns the messages for the client. c is nil, or was read after the
// server's end because of ResultNeedsCatalog.
func (s *Session) Committed(c *Catalog) []byte {
	s.UseCatalog(c)
	bt, p := s.batches[0], s.trace.probe
	s.trace.probe, s.stale.retried = probe{}, nil
	// p.ahead counts the client's unanswered messages before the probe. p.held has the results that came early, and
	// p.completion a CommandComplete that was kept back. verbs.results means that the batch has a response which the
	// gateway could not make up. undescribed is an unanswered Describe.
	undescribed := bytes.IndexByte(s.pipe.oldestBatch(), 'D') >= 0
	commitLacksResults := bt.trace == tracedCommit && (undescribed || len(p.completion) > 0)
	var rest []byte
	switch {
	case c != nil && s.reportsOneRow(bt):
		rest = s.completeWith("INSERT 0 1")
	case bt.verbs.results && (p.ahead > 0 || commitLacksResults):
		// An error would be tracked as a rollback of the settings, and a script would go on after it.
		if s.changesSettings() || s.runsScript() {
			s.phase = sessionEnded
			return resultLostError("FATAL")
		}
		rest = resultLostError("ERROR")
	case bt.trace == tracedAutocommit:
		rest = slices.Concat(p.held, p.completion)
	case bt.end != 'Q' || !bt.ran:
		rest = s.completeWith("COMMIT")
	}
	rest = s.TrackBackend(rest)
	if !s.changesSettings() {
		rest = s.revertParameters(rest)
	}
	return append(rest, s.TrackBackend(encode('Z', []byte{txIdle}))...)
}

// NotCommitted records that the WAL lacks that transaction's commit, and reports whether it has therefore had no effect.
// c was read after the server's end.
func (s *Session) NotCommitted(f committrace.Finding, c *Catalog) bool {
	s.UseCatalog(c)
	bt, hasXID := s.batches[0], f.Marked || s.trace.tx.hasXID
	// A transaction that is not known to have an XID may have succeeded unseen, as by only notifying.
	if s.routines.has(actsOutside) || (!hasXID && (s.routines.has(actsWithoutXID) || s.pinReason() != "")) {
		return false
	}
	// Marked means that the WAL has the marker, so the probe has run. A batch without doesWork is not suspected of
	// having crashed the server.
	if !bt.verbs.results || f.Marked || s.trace.probe.phase == probeAnswered { // its statements have ended without a crash
		bt.doesWork = false
	}
	bt.trace = provedRolledBack
	return true
}
