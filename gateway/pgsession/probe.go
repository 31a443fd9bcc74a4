// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// A "probe" is a statement that the gateway inserts among a client's messages, so that their commit can be found in the
// WAL if the server is lost (trace.go). The client must not notice it. This file filters the responses up to the next
// ReadyForQuery:
//
//  1. Those to the messages ahead of the probe are the client's. If the last of these statements is to fail with the
//     probe, its CommandComplete is kept back until the probe has succeeded.
//  2. Those to the probe are dropped. Its row has the flushed LSN, and tells whether the transaction has an XID.
//  3. The rest is the client's again.
//
// The gateway makes the server send an autocommit statement's results before the commit, so that they are not lost with
// it. They are held here until Postgres would have sent them. Letters are message types: C is CommandComplete, E
// ErrorResponse, D DataRow, Z ReadyForQuery, and S, A and N are parameters, notifications and notices. The "survey" is
// the gateway's earlier query for whether probes may run.

// maxHeldBytes is the size of Postgres' own send buffer.
const maxHeldBytes = 8 << 10

type probePhase uint8

const (
	noProbe       probePhase = iota
	probeSent                // its batch is the oldest
	probeAnswered            // and so is all before it
	probeFailed              // or was skipped after an error
)

// probePlace is where a probe stands. A cancel or a timeout can hit any statement, so each place makes the probe's error one
// that Postgres could have given without it.
type probePlace uint8

const (
	beforeSync     probePlace = iota // outside a transaction block: the commit fails
	afterStatement                   // in a block: that statement fails
	inQuery                          // at the end of a simple query's string: that query fails
	beforeCommit                     // with a Sync of its own, so that COMMIT still runs: it fails, and ends the transaction
)

// probe turns the responses to a batch with a probe into those that the client would have got without it.
type probe struct {
	phase     probePhase
	place     probePlace
	ahead     int      // unanswered messages before the probe
	unflushed int      // how many of the last of those no Flush of the client follows
	left      int      // unanswered messages of the probe; inQuery, statements
	keeps     bool     // its statement stays prepared
	holds     bool     // results arrive before their commit, and a driver might take them for its success
	end       queryEnd // only inQuery

	held       []byte // the client's responses that are not due yet
	completion []byte // of the statement that fails if the probe does
	failure    []byte // the probe's error, until it has answered COMMIT
	out        []byte // backs the result of filter
}

func (p *probe) start(bt *batch, place probePlace, ahead int) {
	p.phase, p.place, p.ahead, p.unflushed, p.holds = probeSent, place, ahead, bt.unflushed, bt.trace == tracedAutocommit
}

// Probing reports whether a batch with a probe awaits its ReadyForQuery.
func (s *Session) Probing() bool { return s.trace.probe.phase != noProbe }

// awaitsOwnReady reports whether the next ReadyForQuery is not the client's.
func (p *probe) awaitsOwnReady() bool { return p.place == beforeCommit && p.left > 0 }

// filter returns the backend messages that are the client's, and due. They are valid until the next call.
func (t *tracer) filter(b []byte) []byte {
	p := &t.probe
	out := p.out[:0]
	for len(b) > 0 && p.phase != noProbe {
		m := firstMessage(b)
		if endsSession(m) {
			break
		}
		b = b[len(m.all):]
		flushed := p.ahead > p.unflushed
		t.take(m)
		if flushed || p.releases(m) {
			out, p.held = append(out, p.held...), emptied(p.held, maxSpareBytes)
		}
	}
	out = append(out, b...)
	p.out = emptied(out, maxSpareBytes)
	return out
}

// take adds to held what the client gets for a message.
func (t *tracer) take(m message) {
	p := &t.probe
	switch {
	case oneOf(m.kind, "SAN"):
	// The probe has failed the transaction, so COMMIT has rolled back. The client gets the error in place of that
	// answer.
	case p.failure != nil && p.left == 0 && oneOf(m.kind, "CE") && !m.long:
		m.all, p.failure = p.failure, nil
	case m.kind == 'E':
		m.all = t.takeError(m)
	case p.left == 0: // the probe is over
		if m.kind == 'Z' {
			p.phase = noProbe
		}
	case p.ahead == 0: // it answers the probe
		t.takeOwn(m)
		return
	case p.isFinal(m):
		p.ahead--
		if p.ahead == 0 && p.place != beforeSync {
			p.completion = append(p.completion, m.all...)
			return
		}
	}
	p.held = append(p.held, m.all...)
}

// isFinal reports whether m ends one of the answers that ahead and left count.
func (p *probe) isFinal(m message) bool {
	return m.kind == 'C' || (p.place != inQuery && oneOf(m.kind, "123nTIsZ"))
}

// takeError returns what the client gets for an error now.
func (t *tracer) takeError(m message) []byte {
	p := &t.probe
	if p.phase == probeSent {
		p.phase = probeFailed
		if p.ahead == 0 { // a cancel, or the survey no longer holds
			t.survey, t.prepared = survey{}, unsurveyed
		}
	}
	if p.awaitsOwnReady() { // the server skips to the probe's own Sync, and then runs COMMIT
		p.left, p.failure = 1, slices.Clone(m.all)
		return nil
	}
	p.left, p.completion = 0, p.completion[:0]
	if p.place == inQuery {
		// A syntax error must read as it would without the appended probe.
		return p.end.restoreError(m)
	}
	return m.all
}

// takeOwn takes a response to the probe.
func (t *tracer) takeOwn(m message) {
	p := &t.probe
	if m.kind == 'D' && p.phase == probeSent {
		t.takeRow(m.body)
		if p.place == inQuery { // its CommandComplete may follow the commit
			p.phase = probeAnswered
		}
	}
	if !p.isFinal(m) {
		return
	}
	p.left--
	if p.left > 0 {
		return
	}
	p.held, p.completion = append(p.held, p.completion...), p.completion[:0]
	if p.phase == probeSent {
		p.phase = probeAnswered
		// t.prepared notes which kind of probe the server has as a prepared statement, to save its Parse next time.
		if p.keeps {
			t.prepared = t.method()
		}
	}
}

// takeRow reads the probe's two columns, of which the second is NULL without an XID. It allocates nothing.
func (t *tracer) takeRow(body []byte) {
	lsn, rest := cutColumn(body[min(2, len(body)):])
	second, _ := cutColumn(rest)
	high, low, found := strings.Cut(borrow(lsn), "/")
	if !found {
		return
	}
	h, _ := strconv.ParseUint(high, 16, 32)
	l, _ := strconv.ParseUint(low, 16, 32)
	t.survey.flushed = cluster.LSN(h<<32 | l)
	t.tx.hasXID = len(second) > 0
	// With byXID, the second column is the XID. The other kind of probe writes the XID into a WAL message instead.
	if t.tx.hasXID && t.method() == byXID {
		xid, _ := strconv.ParseUint(borrow(second), 10, 64)
		t.tx.xid = uint32(xid)
	}
}

// cutColumn splits the columns of a DataRow after the first one. NULL is empty.
func cutColumn(b []byte) (value, rest []byte) {
	if len(b) < 4 {
		return nil, nil
	}
	n := min(max(0, int(int32(binary.BigEndian.Uint32(b)))), len(b)-4)
	return b[4 : 4+n], b[4+n:]
}

// releases reports whether Postgres would have sent its buffer with this message. Its warning of an unreplicated commit
// may be its last message, and must not take the results along.
func (p *probe) releases(m message) bool {
	notice := m.kind == 'N' && !warnsOfCancelledWait(m.all)
	full := len(p.held) > maxHeldBytes && p.ahead > 0 && m.kind != 'C'
	return !p.holds || m.long || oneOf(m.kind, "EZ") || notice || full
}
