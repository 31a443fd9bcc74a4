// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"strings"
)

// The types of a client's messages, by what Postgres does with them.
const (
	extended = "PBDEC" // after an error in one of these it discards everything up to the next Sync
	readied  = "QFS"   // each of these gets a ReadyForQuery
	copyEnds = "cf"    // these end COPY FROM STDIN, and are ignored at other times
)

func oneOf(kind byte, kinds string) bool { return strings.IndexByte(kinds, kind) >= 0 }

// pipeline follows which of a client's messages the server answers next (PROTOCOL 16.16). It knows only their types.
type pipeline struct {
	queue    []byte // sent, and not answered to their end; the oldest first
	started  bool   // the oldest has a part of its answer
	unsynced bool   // the one before it was of the extended protocol
	skipping bool   // the server discards what comes before the next Sync

	copying   bool // the oldest is a COPY FROM STDIN that has begun
	copyEnded bool // the client has sent all of its data
	copySyncs bool // and a Sync among them, which the COPY ignores if it reads that far
}

// send takes a client's message. ignored: it neither gets an answer nor has an effect. sure is false if that cannot be told.
func (p *pipeline) send(kind byte) (ignored, sure bool) {
	switch {
	case kind == 'd', kind == 'H':
		return p.skipping, true
	case p.copying && !p.copyEnded:
		p.copyEnded, p.copySyncs = oneOf(kind, copyEnds), p.copySyncs || kind == 'S'
		return true, p.copyEnded || kind == 'S'
	case p.skipping && kind != 'S', oneOf(kind, copyEnds) && len(p.queue) == 0:
		return true, true
	}
	p.skipping, p.queue = false, append(p.queue, kind)
	return false, oneOf(kind, extended+readied+copyEnds)
}

// next is the type of the message that is being answered; zero: there is none.
func (p *pipeline) next() byte {
	if len(p.queue) == 0 {
		return 0
	}
	return p.queue[0]
}

// hear takes a server's message. dropped is how many messages turn out to get no ReadyForQuery after all. sure is false if that cannot be
// told, or if the message answers nothing that was sent.
func (p *pipeline) hear(m message) (dropped int, sure bool) {
	var ends, continues string // the messages whose answer it can be
	switch m.kind {
	case 'N', 'S', 'A':
		return 0, true
	case 'E':
		return p.fail(m)
	case 'G':
		return p.copyIn()
	case 'D', 'd', 'c', 'H':
		continues = "QE"
	case '1':
		ends = "P"
	case '2':
		ends = "B"
	case '3':
		ends = "C"
	case 't':
		continues = "D"
	case 'n':
		ends = "D"
	case 'T':
		ends, continues = "D", "Q"
	case 's':
		ends = "E"
	case 'C', 'I':
		if p.copying && !p.copyEnded {
			return 0, false
		}
		ends, continues, p.copying = "E", "Q", false
	case 'V':
		continues = "F"
	case 'Z':
		ends = readied
	}
	kind := p.next()
	if p.started = oneOf(kind, continues); p.started {
		return 0, true
	}
	if !oneOf(kind, ends) || p.copying {
		return 0, false
	}
	p.unsynced, p.queue = oneOf(kind, extended), bytes.TrimLeft(p.queue[1:], copyEnds)
	return 0, true
}

// fail takes an error.
func (p *pipeline) fail(m message) (dropped int, sure bool) {
	kind := p.next()
	if kind == 0 || p.copying && p.copySyncs {
		return 0, false
	}
	// A cancel may also hit the message before, just after its answer. Then this one is discarded.
	if oneOf(kind, "QF") && p.unsynced && !p.started && field(m.body, 'C') == "57014" {
		return 0, false
	}
	if p.copying, p.started = false, true; !oneOf(kind, extended) {
		return 0, true
	}
	for len(p.queue) > 0 && p.queue[0] != 'S' {
		if oneOf(p.queue[0], readied) {
			dropped++
		}
		p.queue = p.queue[1:]
	}
	p.skipping = len(p.queue) == 0
	return dropped, true
}

// copyIn takes the beginning of COPY FROM STDIN. Up to the end of the data, Postgres ignores Sync and ends the session for anything else.
func (p *pipeline) copyIn() (dropped int, sure bool) {
	if !oneOf(p.next(), "QE") {
		return 0, false
	}
	rest := bytes.TrimLeft(p.queue[1:], "S")
	dropped = len(p.queue) - 1 - len(rest)
	p.started, p.copying, p.copyEnded, p.copySyncs = true, true, len(rest) > 0, dropped > 0
	if p.copyEnded {
		if !oneOf(rest[0], copyEnds) {
			return 0, false
		}
		rest = rest[1:]
	}
	p.queue = append(p.queue[:1], rest...)
	return dropped, true
}

// giveUp takes the messages of the oldest group out, for the gateway to answer. It returns the type of the first one; zero: all were answered.
func (p *pipeline) giveUp() (kind byte) {
	kind = p.next()
	n := len(p.queue)
	if i := bytes.IndexAny(p.queue, readied); i >= 0 {
		n = i + 1
	}
	p.queue = bytes.TrimLeft(p.queue[n:], copyEnds)
	return kind
}
