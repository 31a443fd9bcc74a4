// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// If a server is lost before it answers a commit, only the next primary's WAL can tell whether that has succeeded. So
// the gateway adds a statement of its own to each transaction that writes, a "probe", of one of two kinds:
//
//   - byMarker: just before the commit, it writes a "marker", a WAL message with the XID and a random token of the
//     gateway's. The token finds the transaction even if no response ever arrives.
//   - byXID: it only returns the XID, which has to reach the gateway before the commit. In a transaction block it
//     therefore follows the first write.
//
// The "survey", an earlier query, says which kind the server allows. This file decides where a probe goes in a "batch":
// the client's messages up to a Sync (S) or a simple Query (Q); B is Bind and E Execute. It adds none where the client
// could notice it, and that commit stays in doubt. probe.go removes the responses.

// tracer makes a session's transactions findable in the WAL, by adding a probe to each one that writes (PROTOCOL 17.7).
type tracer struct {
	decodable bool                         // see AllowDecodableMarkers
	writer    bool                         // the session has written
	token     [committrace.TokenBytes]byte // of the latest probe

	survey   survey
	prepared traceMethod // whose probe the server surely has as a prepared statement
	tx       tracedTransaction
	probe    probe
}

// tracedTransaction is the open transaction, or the one that the oldest batch commits.
type tracedTransaction struct {
	writes   bool
	hasXID   bool   // a probe has said so
	xid      uint32 // only for byXID
	unmarked bool   // it is traced byXID, whatever the survey allows
}

// method returns how that transaction is traced.
func (t *tracer) method() traceMethod {
	if t.tx.unmarked {
		return min(t.survey.method, byXID)
	}
	return t.survey.method
}

// commitTrace is how a batch's transaction can be found.
type commitTrace uint8

const (
	untraced         commitTrace = iota
	tracedCommit                 // it ends with the COMMIT of a transaction that has a probe
	tracedAutocommit             // it commits by itself, and has a probe
	provedRolledBack             // the next primary's WAL lacks its commit
)

func (t *tracer) serverLost() {
	t.survey, t.prepared, t.tx, t.probe = survey{}, unsurveyed, tracedTransaction{}, probe{}
}

// finishBatch follows the transaction past a batch that has left it in this status.
func (t *tracer) finishBatch(bt *batch, status byte) {
	t.writer, t.tx.writes = t.writer || bt.verbs.writes, t.tx.writes || bt.verbs.writes
	if status == txIdle || slices.ContainsFunc(bt.effects, func(e effect) bool { return e.kind > txBegin }) {
		t.tx = tracedTransaction{writes: t.tx.writes && status != txIdle}
	}
	// Such a statement may have deallocated the probe.
	if slices.ContainsFunc(bt.effects, func(e effect) bool { return e.resets != resetNothing || e.pins != "" }) {
		t.prepared = unsurveyed
	}
}

// addProbe is called when last has completed the only outstanding batch, of which b is the unsent part. It returns b with a
// probe, or nil.
func (s *Session) addProbe(b []byte, last message) []byte {
	t, bt := &s.trace, s.batches[0]
	if !s.Traces() || (!bt.verbs.writes && !t.tx.writes) || !s.mayProbe(bt, last) {
		return nil
	}
	if s.routines.unjudged {
		s.judgeCalls()
	}
	// No marker is written if the XID is known already, or if the transaction might otherwise write no WAL.
	t.tx.unmarked = t.tx.xid != 0 || s.mayWriteWithoutWAL()
	switch explicit, commits, plain := bt.shape(s.txStatus); {
	case !plain:
	case commits:
		if explicit && bt.verbs.last == verbCommit {
			return s.probeCommit(bt, b)
		}
	// Without a marker, the XID has to be known before COMMIT is sent.
	case !bt.verbs.writes, explicit && (t.method() == byMarker || t.tx.hasXID):
	case last.kind == 'Q':
		return s.probeQuery(bt, b, explicit)
	default:
		return s.probeExecute(bt, b, explicit)
	}
	return nil
}

// mayWriteWithoutWAL reports whether a marker might make a commit wait for disks and standbys that would not wait otherwise.
func (s *Session) mayWriteWithoutWAL() bool {
	return !s.knowsSchema() || s.routines.has(writesUnlogged) || slices.Contains(s.holds, hold{why: pinTemporary})
}

// probeCommit is addProbe for a batch that ends with COMMIT. The probe precedes all of that statement's messages.
func (s *Session) probeCommit(bt *batch, b []byte) []byte {
	t := &s.trace
	commit, end := lastMessage(b, "QE")
	if countMessages(b[end:], extendedTypes) > 0 { // they would run although the client is told of an error before them
		return nil
	}
	// The XID is known, so a lone COMMIT needs no probe, except to bring the LSN for the search up to date.
	if t.tx.xid != 0 && !bt.verbs.results {
		bt.trace = tracedCommit
		if !t.survey.expired {
			return nil
		}
	}
	_, at := lastMessage(b[:commit], "E")
	// The place decides how an error of the probe is shown to the client: as that of the statement before it, or with
	// nothing ahead as that of the COMMIT.
	ahead, place := s.unansweredBefore(b[at:]), afterStatement
	switch {
	case countMessages(b[at:], "QB") == 0: // an older portal would not survive the probe's error
		return nil
	case ahead == 0:
		place = beforeCommit
	case s.pipe.queue[ahead-1] != 'E':
		return nil
	}
	bt.trace = tracedCommit
	t.probe.start(bt, place, ahead)
	out := t.appendProbe(append(s.spare.request, b[:at]...), s.keepsProbe())
	if place == beforeCommit {
		out = append(out, syncMessage...)
	}
	t.probe.left = countMessages(out[at:], extendedTypes+readyTypes)
	out = append(out, b[at:commit]...)
	if bt.verbs.results { // the earlier statements' results are to arrive before the commit
		out = append(out, flushMessage...)
	}
	return append(out, b[commit:]...)
}

// probeQuery is addProbe for a write in a simple query. It leaves a string alone that the statement could read, and store.
func (s *Session) probeQuery(bt *batch, b []byte, explicit bool) []byte {
	at, _ := lastMessage(b, "Q")
	t, query := &s.trace, firstMessage(b[at:])
	sql, surplus := cutCBytes(query.body)
	if bt.verbs.last != verbDML || len(surplus) > 0 || s.mayReadQueryString(sql) {
		return nil
	}
	t.probe.end = endOf(borrow(sql))
	if t.probe.end == endsUnknown {
		return nil
	}
	if !explicit {
		bt.trace = tracedAutocommit
	}
	t.probe.start(bt, inQuery, 1)
	return t.appendProbedQuery(append(s.spare.request, b[:at]...), query, s.needsEarlyResults(bt))
}

// probeExecute is addProbe for writes in the extended protocol.
func (s *Session) probeExecute(bt *batch, b []byte, explicit bool) []byte {
	t := &s.trace
	at, _ := lastMessage(b, "S")
	if explicit {
		_, at = lastMessage(b, "E")
	}
	switch ahead := s.unansweredBefore(b[at:]); {
	case !explicit && s.mayReadAtCommit():
		return nil
	case !explicit:
		bt.trace = tracedAutocommit
		t.probe.start(bt, beforeSync, ahead)
	case ahead > 0 && s.pipe.queue[ahead-1] == 'E':
		t.probe.start(bt, afterStatement, ahead)
	default:
		return nil
	}
	out := t.appendProbe(append(s.spare.request, b[:at]...), s.keepsProbe())
	// The label makes pg_stat_activity show the client's SQL again, in place of the probe's.
	out = appendLabel(out, bt.lastBound, s.reported["client_encoding"])
	t.probe.left = countMessages(out[at:], extendedTypes)
	if s.needsEarlyResults(bt) {
		out = append(out, flushMessage...)
	}
	return append(out, b[at:]...)
}

// unansweredBefore counts the unanswered messages before the latest ones.
func (s *Session) unansweredBefore(latest []byte) int {
	return len(s.pipe.queue) - countMessages(latest, extendedTypes+readyTypes)
}

// keepsProbe reports whether no routine might deallocate the probe unseen.
//
// Routines are the functions that the session may have called, and the catalog says what each may do to it.
func (s *Session) keepsProbe() bool {
	return s.routines.catalog != nil && !s.routines.has(leavesState|leavesUnlisted)
}

// needsEarlyResults reports whether a batch's responses are worth a packet of their own. What the server has not sent before
// the commit is lost with it.
func (s *Session) needsEarlyResults(bt *batch) bool {
	switch {
	case bt.trace == untraced:
		return false
	case s.trace.survey.expired, s.trace.method() == byXID:
		return true
	}
	return !s.reportsOneRow(bt) || s.routines.has(actsWithoutXID) || s.pinReason() != "" // then NotCommitted needs the probe's
}

// reportsOneRow reports whether a batch that has committed can only have had the result INSERT 0 1.
func (s *Session) reportsOneRow(bt *batch) bool {
	return !bt.verbs.notOneRow && s.routines.catalog != nil && !s.routines.has(altersInserts|actsOutside)
}

// mayProbe reports whether a probe would run in a sound transaction, at a known place among the responses.
//
// An unusual batch runs more than queries, DML, BEGIN and COMMIT. With bindsUnconfirmed it uses a statement whose Parse
// may yet fail. F is FunctionCall, and copyEndTypes are CopyDone and CopyFail.
func (s *Session) mayProbe(bt *batch, m message) bool {
	return s.tracking == trackingAll && s.txStatus != txFailed && !bt.failed && !bt.verbs.unusual && !bt.bindsUnconfirmed && !m.long && m.kind != 'F' &&
		!bytes.ContainsAny(s.pipe.queue, copyEndTypes) && (m.kind != 'Q' || (bt.messages == 1 && len(bt.effects) == 1))
}

// shape reports whether a batch runs in a transaction block, and whether it ends with COMMIT. plain means that it controls its
// transaction in no other way.
func (bt *batch) shape(status byte) (explicit, commits, plain bool) {
	rest := bt.effects
	explicit = status != txIdle
	if len(rest) > 0 && rest[0].kind == txBegin {
		explicit, rest = true, rest[1:]
	}
	if n := len(rest); n > 0 && rest[n-1].kind == txCommit {
		commits, rest = true, rest[:n-1]
	}
	return explicit, commits, (commits || bt.verbs.last != verbCommit) && !slices.ContainsFunc(rest, func(e effect) bool { return e.kind != txNone })
}

// probeName names the probe's statement and portal.
const probeName = "pgquorum_commit"

// The probes. The marker's functions are strict, so a transaction without an XID writes none.
const (
	xidProbeSQL     = "SELECT pg_catalog.pg_current_wal_flush_lsn(), pg_catalog.pg_current_xact_id_if_assigned()"
	markerProbeHead = "SELECT pg_catalog.pg_current_wal_flush_lsn(), pg_catalog.pg_logical_emit_message(true, '" + cluster.MessagePrefix + "', pg_catalog.byteacat("
	markerProbeTail = ", pg_catalog.xid8send(pg_catalog.pg_current_xact_id_if_assigned())))" // follows the token
)

// nextToken returns a token that no other transaction has: it is random for the session, and counts its probes.
func (t *tracer) nextToken() []byte {
	if t.token == [committrace.TokenBytes]byte{} {
		_, _ = rand.Read(t.token[:])
	}
	binary.BigEndian.PutUint64(t.token[:], binary.BigEndian.Uint64(t.token[:])+1)
	return t.token[:]
}
