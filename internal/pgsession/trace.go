// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/committrace"
)

// tracer makes a session's transactions findable in the WAL, by adding a probe to each one that writes (PROTOCOL 17.7).
type tracer struct {
	decodable    bool // see AllowDecodableMarkers
	writer       bool // the session has written
	writesSimply bool // with a simple query
	token        [committrace.TokenBytes]byte

	survey   survey
	prepared traceMethod // whose probe the server surely has as a prepared statement
	tx       tracedTransaction
	probe    probe
}

// tracedTransaction is the open transaction, or the one that the oldest batch commits.
type tracedTransaction struct {
	writes bool
	hasXID bool   // a probe has said so
	xid    uint32 // only for byXID
}

// commitTrace is how a batch's transaction can be found.
type commitTrace uint8

const (
	untraced commitTrace = iota
	tracedCommit
	tracedAutocommit
	provedRolledBack
)

func (t *tracer) serverLost() {
	t.survey, t.prepared, t.tx, t.probe = survey{}, unsurveyed, tracedTransaction{}, probe{}
}

// finishBatch follows the transaction past a batch that has left it in this status.
func (t *tracer) finishBatch(bt *batch, status byte) {
	t.writer, t.tx.writes = t.writer || bt.verbs.writes, t.tx.writes || bt.verbs.writes
	if bt.end == 'Q' && bt.verbs.last == verbDML && !t.writesSimply {
		t.writesSimply, t.survey.expired = true, true
	}
	if status == txIdle || slices.ContainsFunc(bt.effects, func(e effect) bool { return e.kind > txBegin }) {
		t.tx = tracedTransaction{writes: t.tx.writes && status != txIdle}
	}
	if slices.ContainsFunc(bt.effects, func(e effect) bool { return e.resets != resetNothing || e.pins != "" }) {
		t.prepared = unsurveyed
	}
}

// addProbe is called when m has been tracked. If it returns true, it has appended before, m and a probe to out.
func (s *Session) addProbe(out, before []byte, m message) ([]byte, bool) {
	if s.trace.survey.method < byXID || len(s.batches) != 1 {
		return out, false
	}
	t, bt := &s.trace, s.batches[0]
	if bt.trace != untraced || t.probe.phase != noProbe {
		if !oneOf(m.kind, "SH") { // something follows its COMMIT
			bt.trace = untraced
		}
		return out, false
	}
	if s.routines.unjudged {
		s.judgeCalls()
	}
	if s.routines.has(writesUnlogged) || slices.Contains(s.holds, hold{why: pinTemporary}) {
		t.survey.method = byXID // a marker would make a commit without WAL wait for disks and standbys
	}
	trace, wanted := s.placeProbe(bt, m)
	if bt.trace = trace; !wanted {
		return out, false
	}
	out = append(out, before...)
	t.probe.start(len(s.pipe.queue)-1, m.kind == 'Q', trace == tracedAutocommit)
	if m.kind == 'Q' && trace != tracedCommit {
		out, t.probe.ahead = appendAsExtended(out, m, trace == untraced)
	}
	out = s.appendProbe(out, trace == untraced)
	if s.needsEarlyResults(bt) {
		out = append(out, flushMessage...)
	}
	if m.kind != 'Q' {
		return append(out, m.all...), true
	}
	if trace == tracedCommit { // after a failed probe, the server would ignore a simple query and wait for a Sync
		out, _ = appendAsExtended(out, m, false)
	}
	return append(out, syncMessage...), true
}

// needsEarlyResults reports whether a batch's responses are worth a packet of their own. What the server has not sent before
// the commit is lost with it.
func (s *Session) needsEarlyResults(bt *batch) bool {
	switch v := s.trace.survey; {
	case bt.trace == untraced:
		return false
	case v.expired, v.method == byXID:
		return true
	case bt.trace == tracedCommit:
		return bt.verbs.results
	}
	return !s.reportsOneRow(bt) || s.routines.has(actsWithoutXID) || s.pinReason() != "" // then NotCommitted needs the probe's
}

// reportsOneRow reports whether a batch that has committed can only have had the result INSERT 0 1.
func (s *Session) reportsOneRow(bt *batch) bool {
	return !bt.verbs.notOneRow && s.routines.catalog != nil && !s.routines.has(altersInserts|writesRemotely)
}

// placeProbe returns what m, the latest message of the only batch, commits, and whether a probe goes with it.
func (s *Session) placeProbe(bt *batch, m message) (trace commitTrace, wanted bool) {
	t := &s.trace
	if !oneOf(m.kind, "QES") || !bt.verbs.writes && !t.tx.writes || m.kind == 'E' && bt.verbs.last != verbCommit || !s.mayProbe(bt, m) {
		return untraced, false
	}
	switch explicit, commits, plain := bt.shape(s.txStatus); {
	case !plain:
	case commits:
		if explicit && m.kind != 'S' && bt.verbs.last == verbCommit {
			return tracedCommit, t.tx.xid == 0 || bt.verbs.results || t.survey.expired
		}
	case m.kind == 'E', !bt.verbs.writes, explicit && (t.survey.method == byMarker || t.tx.hasXID):
	case m.kind == 'Q' && !s.mayRewrite(bt, m):
	case explicit: // without a marker, the XID has to be known before COMMIT is sent
		return untraced, true
	default:
		return tracedAutocommit, true
	}
	return untraced, false
}

// mayProbe reports whether a probe would run in a sound transaction, at a known place among the responses.
func (s *Session) mayProbe(bt *batch, m message) bool {
	return s.tracking == trackingAll && s.txStatus != txFailed && !bt.failed && !bt.verbs.unusual && !bt.bindsUnconfirmed && !m.long &&
		!bytes.ContainsAny(s.pipe.queue, copyEndTypes) && (m.kind != 'Q' || bt.messages == 1 && len(bt.effects) == 1)
}

// mayRewrite reports whether a simple query does the same in the extended protocol.
func (s *Session) mayRewrite(bt *batch, m message) bool {
	return bt.verbs.last == verbDML && s.trace.survey.rules == rulesAbsent && !s.routines.has(seesProtocol) && parsesAlike(borrow(cBytes(m.body)))
}

// shape reports whether a batch runs in a transaction block, and whether it ends with COMMIT. plain means that it controls its
// transaction in no other way.
func (bt *batch) shape(status byte) (explicit, commits, plain bool) {
	rest := bt.effects
	if explicit = status != txIdle; len(rest) > 0 && rest[0].kind == txBegin {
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
	xidProbeSQL    = "SELECT pg_catalog.pg_current_wal_flush_lsn(), pg_catalog.pg_current_xact_id_if_assigned()"
	markerProbeSQL = "SELECT pg_catalog.pg_current_wal_flush_lsn(), pg_catalog.pg_logical_emit_message(true, '" + cluster.MessagePrefix +
		"', pg_catalog.byteacat($1, pg_catalog.xid8send(pg_catalog.pg_current_xact_id_if_assigned())))"
)

// Both probes take the token, as a bytea. It and their results are binary.
var (
	parseProbe = map[traceMethod][]byte{
		byXID:    encode('P', []byte(probeName+"\x00"+xidProbeSQL+"\x00\x00\x01\x00\x00\x00\x11")),
		byMarker: encode('P', []byte(probeName+"\x00"+markerProbeSQL+"\x00\x00\x01\x00\x00\x00\x11")),
	}
	bindProbe = encode('B', slices.Concat([]byte(probeName+"\x00"+probeName+"\x00"), []byte{0, 1, 0, 1, 0, 1, 0, 0, 0, committrace.TokenBytes},
		make([]byte, committrace.TokenBytes), []byte{0, 1, 0, 1}))
	executeProbe     = encode('E', []byte(probeName+"\x00\x00\x00\x00\x00"))
	closeProbe       = encode('C', []byte("S"+probeName+"\x00"))
	closeProbePortal = encode('C', []byte("P"+probeName+"\x00"))

	flushMessage = encode('H', nil)
	syncMessage  = encode('S', nil)

	// Like a simple query, these leave no unnamed statement or portal behind.
	runUnnamed         = slices.Concat(encode('B', make([]byte, 8)), encode('C', []byte("S\x00")), encode('D', []byte("P\x00")), executeUnnamed)
	closeUnnamedPortal = encode('C', []byte("P\x00"))
)

// appendProbe appends a probe's messages. staysOpen means that the transaction goes on after them.
func (s *Session) appendProbe(out []byte, staysOpen bool) []byte {
	t, from := &s.trace, len(out)
	// A routine might deallocate it unseen.
	keep := s.routines.catalog != nil && !s.routines.has(leavesState|leavesUnlisted)
	if t.probe.keeps = keep; !keep || t.prepared != t.survey.method {
		t.prepared, out = unsurveyed, append(append(out, closeProbe...), parseProbe[t.survey.method]...)
	}
	if t.token == [committrace.TokenBytes]byte{} {
		_, _ = rand.Read(t.token[:])
	}
	binary.BigEndian.PutUint64(t.token[:], binary.BigEndian.Uint64(t.token[:])+1)
	out = append(out, bindProbe...)
	copy(out[len(out)-4-len(t.token):], t.token[:])
	if out = append(out, executeProbe...); staysOpen {
		out = append(out, closeProbePortal...)
	}
	if !keep {
		out = append(out, closeProbe...)
	}
	t.probe.left = countMessages(out[from:])
	return out
}

// appendAsExtended appends a simple query as messages of the extended protocol, in which only Sync commits.
func appendAsExtended(out []byte, query message, staysOpen bool) (_ []byte, messages int) {
	from := len(out)
	out = binary.BigEndian.AppendUint32(append(out, 'P'), uint32(len(query.body)+7))
	out = append(append(append(append(out, 0), query.body...), 0, 0), runUnnamed...)
	if staysOpen {
		out = append(out, closeUnnamedPortal...)
	}
	return out, countMessages(out[from:])
}

func countMessages(b []byte) (n int) {
	eachMessage(b, func(message) { n++ })
	return n
}
