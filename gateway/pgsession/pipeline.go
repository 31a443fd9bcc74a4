// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"regexp"
	"strings"
	"sync"
)

// A client may send many messages without waiting, and responses do not name their requests. To know what is unanswered
// when a server is lost, the gateway repeats Postgres' rules for which message gets which response. Where those are
// ambiguous, as around COPY and cancels, it reports that it is not sure, and the session can no longer be resumed.
//
// From the client, Q is Query, F FunctionCall, P Parse, B Bind, D Describe, E Execute, C Close, H Flush, S Sync, d
// CopyData, c CopyDone and f CopyFail.
//
// From the server, Z is ReadyForQuery, E ErrorResponse, C CommandComplete, I EmptyQueryResponse, s PortalSuspended, D
// DataRow, V FunctionCallResponse, G CopyInResponse and H CopyOutResponse. 1, 2 and 3 complete a Parse, a Bind and a
// Close; t, T and n answer a Describe. N, S and A (notices, parameters and notifications) may come at any time.

// Frontend message types, grouped by how Postgres treats them.
const (
	extendedTypes = "PBDEC" // an error in one of these discards everything up to the next Sync
	readyTypes    = "QFS"   // each of these gets a ReadyForQuery
	copyEndTypes  = "cf"    // these end COPY FROM STDIN, and are otherwise ignored
)

func oneOf(kind byte, kinds string) bool { return strings.IndexByte(kinds, kind) >= 0 }

// pipeline tracks which frontend message the server answers next (PROTOCOL 16.16). It knows only message types.
type pipeline struct {
	queue    []byte // sent and not fully answered, oldest first
	started  bool   // the oldest is partly answered
	unsynced bool   // its predecessor was an extended query message
	skipping bool   // the server discards messages until the next Sync

	copying   bool // the oldest is a COPY FROM STDIN in progress
	copyEnded bool // the client has sent all of its data
	copySyncs bool // a Sync was among the data; COPY ignores it if it reads that far
	inData    bool // the last messages were COPY data and Syncs
	lateSync  bool // a Sync has followed such data, since the queue was last empty

	short [16]byte // backs a short queue
}

// trackRequest tracks a frontend message. ignored means that it has no response and no effect. sure is false if that is
// unknown.
func (p *pipeline) trackRequest(kind byte) (ignored, sure bool) {
	if kind != 'H' {
		p.lateSync = len(p.queue) > 0 && (p.lateSync || (p.inData && kind == 'S'))
		p.inData = kind == 'd' || (p.inData && kind == 'S')
	}
	switch {
	case kind == 'd', kind == 'H':
		return p.skipping, true
	case p.copying && !p.copyEnded:
		p.copyEnded, p.copySyncs = oneOf(kind, copyEndTypes), p.copySyncs || kind == 'S'
		return true, p.copyEnded || kind == 'S'
	case p.skipping && kind != 'S', oneOf(kind, copyEndTypes) && len(p.queue) == 0:
		return true, true
	}
	if len(p.queue) == 0 {
		p.queue = p.short[:0]
	}
	p.skipping, p.queue = false, append(p.queue, kind)
	return false, oneOf(kind, extendedTypes+readyTypes+copyEndTypes)
}

// next returns the type of the message being answered, or zero.
func (p *pipeline) next() byte {
	if len(p.queue) == 0 {
		return 0
	}
	return p.queue[0]
}

// trackResponse tracks a backend message. dropped counts the messages that turn out to get no ReadyForQuery. sure is
// false if that is unknown, or if m answers nothing that was sent.
func (p *pipeline) trackResponse(m message) (dropped int, sure bool) {
	var ends, continues string // the frontend messages that m can answer
	switch m.kind {
	case 'N', 'S', 'A':
		return 0, true
	case 'E':
		return p.trackError(m)
	case 'G':
		return p.trackCopyIn()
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
		ends = readyTypes
	}
	kind := p.next()
	p.started = oneOf(kind, continues)
	if p.started {
		return 0, true
	}
	if !oneOf(kind, ends) || p.copying {
		return 0, false
	}
	p.unsynced, p.queue = oneOf(kind, extendedTypes), bytes.TrimLeft(p.queue[1:], copyEndTypes)
	return 0, true
}

// trackError tracks an ErrorResponse.
func (p *pipeline) trackError(m message) (dropped int, sure bool) {
	kind := p.next()
	if kind == 0 || (p.copying && p.copySyncs && (p.lateSync || !failedInCopyLine(m))) {
		return 0, false
	}
	// A cancel may hit the previous message just after its response, and then this one is discarded.
	if oneOf(kind, "QF") && p.unsynced && !p.started && errorField(m.body, 'C') == "57014" {
		return 0, false
	}
	p.copying, p.started = false, true
	if !oneOf(kind, extendedTypes) {
		return 0, true
	}
	for len(p.queue) > 0 && p.queue[0] != 'S' {
		if oneOf(p.queue[0], readyTypes) {
			dropped++
		}
		p.queue = p.queue[1:]
	}
	p.skipping = len(p.queue) == 0
	return dropped, true
}

// copyLinePattern matches the context of an error in a line of a COPY, in English and most translations.
var copyLinePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^COPY [^\n,]+, [^\s,]+ [1-9]`) })

// failedInCopyLine reports whether a COPY has read data before its error, and so every Sync that preceded the data. libpq
// sends one.
func failedInCopyLine(m message) bool { return copyLinePattern().MatchString(errorField(m.body, 'W')) }

// trackCopyIn tracks a CopyInResponse. Until the data ends, Postgres ignores Sync, and ends the session on any other
// message.
func (p *pipeline) trackCopyIn() (dropped int, sure bool) {
	if !oneOf(p.next(), "QE") {
		return 0, false
	}
	rest := bytes.TrimLeft(p.queue[1:], "S")
	dropped = len(p.queue) - 1 - len(rest)
	p.started, p.copying, p.copyEnded, p.copySyncs = true, true, len(rest) > 0, dropped > 0
	if p.copyEnded {
		if !oneOf(rest[0], copyEndTypes) {
			return 0, false
		}
		rest = rest[1:]
	}
	p.queue = append(p.queue[:1], rest...)
	return dropped, true
}

// oldestBatch returns the unanswered messages of the oldest batch, if that is complete.
func (p *pipeline) oldestBatch() []byte { return p.queue[:bytes.IndexAny(p.queue, readyTypes)+1] }

// abandonBatch removes the oldest batch's messages, for the gateway to answer. It returns the type of the first, or
// zero if all were answered.
func (p *pipeline) abandonBatch() (kind byte) {
	kind = p.next()
	n := len(p.queue)
	if i := bytes.IndexAny(p.queue, readyTypes); i >= 0 {
		n = i + 1
	}
	p.queue = bytes.TrimLeft(p.queue[n:], copyEndTypes)
	return kind
}
