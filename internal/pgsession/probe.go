// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"

	"github.com/pgquorum/pgquorum/cluster"
)

// maxHeldBytes is the size of Postgres' own send buffer.
const maxHeldBytes = 8 << 10

type probePhase uint8

const (
	noProbe       probePhase = iota
	probeSent                // its batch is the oldest
	probeAnswered            // and so is all before it
	probeFailed              // or was skipped after an error
)

// probe turns the responses to a batch with a probe into those that the client would have got without it.
type probe struct {
	phase       probePhase
	ahead, left int  // unanswered messages before the probe, and of it
	keeps       bool // its statement stays prepared
	simple      bool // the client has sent a simple query
	holds       bool // results arrive before their commit, and a driver might take them for its success

	held        []byte
	description []byte // of a simple query, which has none if it fails
	completion  []byte // of a simple query, which has none if its commit fails
	out         []byte // backs the result of filter
}

func (p *probe) start(ahead int, simple, holds bool) {
	p.phase, p.ahead, p.simple, p.holds = probeSent, ahead, simple, holds
}

// Probing reports whether a batch with a probe awaits its ReadyForQuery.
func (s *Session) Probing() bool { return s.trace.probe.phase != noProbe }

// filter returns the backend messages that are the client's, and due. They are valid until the next call.
func (t *tracer) filter(b []byte) []byte {
	p := &t.probe
	out := p.out[:0]
	for len(b) > 0 && p.phase != noProbe {
		m := firstMessage(b)
		if endsSession(m) {
			break
		}
		if b = b[len(m.all):]; t.takeOwn(m) {
			continue
		}
		if p.hold(m); p.releases(m) {
			out, p.held = append(out, p.held...), emptied(p.held, maxSpareBytes)
		}
		if m.kind == 'Z' {
			p.phase = noProbe
		}
	}
	out = append(out, b...)
	p.out = emptied(out, maxSpareBytes)
	return out
}

// takeOwn reports whether a message answers the probe. An error is always the client's, since it ends its transaction.
func (t *tracer) takeOwn(m message) bool {
	p, final := &t.probe, oneOf(m.kind, "123nTCIs")
	switch {
	case p.phase != probeSent, m.kind == 'S', m.kind == 'A':
		return false
	case m.kind == 'E':
		if p.phase = probeFailed; p.ahead == 0 { // a cancel, or the survey no longer holds
			t.survey, t.prepared = survey{}, unsurveyed
		}
		return false
	case p.ahead > 0:
		if final {
			p.ahead--
		}
		return false
	case m.kind == 'D':
		t.takeRow(m.body)
	case final:
		if p.left--; p.left > 0 {
			break
		}
		if p.phase = probeAnswered; p.keeps {
			t.prepared = t.survey.method
		}
	}
	return !m.long
}

// takeRow reads the probe's two columns, of which the second is NULL without an XID.
func (t *tracer) takeRow(body []byte) {
	const first, second = 2 + 4, 2 + 4 + 8 + 4
	if len(body) < second {
		return
	}
	t.survey.flushed = cluster.LSN(binary.BigEndian.Uint64(body[first:]))
	if t.tx.hasXID = len(body) == second+8; t.tx.hasXID && t.survey.method == byXID {
		t.tx.xid = binary.BigEndian.Uint32(body[second+4:])
	}
}

// hold adds a message of the client's to held, in the protocol that the client has used.
func (p *probe) hold(m message) {
	switch {
	case !p.simple:
	case oneOf(m.kind, "123n"):
		return
	case m.kind == 'T' && !m.long:
		p.description = append(p.description, m.all...)
		return
	case m.kind == 'E':
		p.description, p.completion = p.description[:0], p.completion[:0]
	case m.kind == 'D', m.kind == 'C':
		if p.held, p.description = append(p.held, p.description...), emptied(p.description, maxSpareBytes); m.kind == 'C' {
			p.completion = append(p.completion, m.all...)
			return
		}
	case m.kind == 'Z':
		p.held, p.completion = append(p.held, p.completion...), p.completion[:0]
	}
	p.held = append(p.held, m.all...)
}

// releases reports whether Postgres would have sent its buffer with this message.
func (p *probe) releases(m message) bool {
	return !p.holds || m.long || oneOf(m.kind, "EZ") || m.kind == 'N' && p.phase == probeSent || len(p.held) > maxHeldBytes && m.kind != 'C'
}
