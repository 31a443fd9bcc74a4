// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
)

// A session's prepared statements are prepared again on the next server. One may be "stale" there: its table was
// dropped or changed since, so it fails to parse, or has other columns than the client was told. Postgres would fail
// only its next use, so that must not end the session:
//
//  1. The server gets a placeholder under the statement's name.
//  2. When the client uses it, the gateway first sends a message that fails, so that the server discards what follows
//     as after any error. The client gets Postgres' own error for a changed statement instead.
//  3. If it had only failed to parse, and nothing else is unanswered, it is parsed again in place of step 2.
//
// Letters are message types: P is Parse, B Bind, D Describe, E ErrorResponse, 1 ParseComplete and 3 CloseComplete, and
// t, T and n answer a Describe.

// staleness is why the current server has a placeholder under a statement's name (PROTOCOL 16.13). That lets the client
// close or deallocate it as usual.
type staleness uint8

const (
	notStale    staleness = iota
	unparsable            // as without its table, which may be back when it is used
	otherResult           // than the client was told
)

// staleText is no integer. The server's complaint about that quotes it in any language.
const staleText = "pgquorum: this prepared statement is stale"

var (
	// refuseStale fails in place of the next message.
	refuseStale = encode('P', []byte(ownStatement+"\x00SELECT '"+staleText+"'::integer\x00\x00\x00"))
	// staleError is Postgres' own. Drivers know it by its routine, and prepare the statement again.
	staleError = encode('E', []byte("SERROR\x00VERROR\x00C0A000\x00Mcached plan must not change result type\x00RRevalidateCachedQuery\x00\x00"))
)

// encodePlaceholder replaces a statement by one that fails when it runs.
func encodePlaceholder(name string) []byte {
	return append(encodeClose(name), encode('P', []byte(name+"\x00SELECT '"+staleText+"'::pg_catalog.text::integer\x00\x00\x00"))...)
}

// isTransient reports whether an error is about the server's condition, and not about the statement.
func isTransient(m message) bool {
	code := errorField(m.body, 'C')
	return isFatal(m) || slices.Contains([]string{"40", "53", "55", "57", "58"}, code[:min(2, len(code))])
}

// staleStatements makes a session's stale statements fail when they are used.
type staleStatements struct {
	present bool               // the current server got a placeholder
	retried *preparedStatement // is being prepared ahead of all outstanding batches, so Session.prepared does not change
}

// sortOut prepares the statements one by one, after they have failed together.
func (st *staleStatements) sortOut(b *Server, all []*preparedStatement) error {
	st.present = true
	var steps, placeholders [][]byte
	var checks []func(message) error
	for i, p := range all {
		steps = append(steps, append(encodeClose(p.name), encodeStatements(all[i:i+1], "")...))
		checks = append(checks, signatureCheck(all[i:i+1]))
	}
	err := runSteps(b, steps, func(i int, m message) error {
		switch {
		case m.kind == 'E' && isTransient(m):
			return refuseErrors(i, m)
		case m.kind == 'E':
			all[i].stale = unparsable
		case checks[i](m) != nil:
			all[i].stale = otherResult
		default:
			return nil
		}
		placeholders = append(placeholders, slices.Concat(encodePlaceholder(all[i].name), encodeClose(""), syncMessage))
		return nil
	})
	if err != nil {
		return err
	}
	return runSteps(b, placeholders, refuseErrors)
}

// GuardStale returns what the server is to get for tracked messages, which may use stale statements. first means that
// nothing before them is unanswered.
func (s *Session) GuardStale(b []byte, first bool) []byte {
	if !s.stale.present || s.tracking != trackingAll {
		return b
	}
	var out []byte // stands for b[:from]
	from, at := 0, 0
	eachMessage(b, func(m message) {
		if p := s.usedStatement(m); p != nil && p.stale != notStale && p != s.stale.retried {
			out, from = append(out, b[from:at]...), at
			// Step 3 also needs the settings by which the text was first read, its context, to be still in force.
			leads := first && at == 0 && s.pipe.next() == m.kind
			if leads && p.stale == unparsable && p.hasParse() && p.context == s.parseContext() {
				out = append(out, s.stale.retry(p)...)
			} else {
				out = append(out, refuseStale...)
			}
		}
		at += len(m.all)
	})
	if out == nil {
		return b
	}
	return append(out, b[from:]...)
}

// usedStatement returns the statement that a message binds or describes, or nil.
func (s *Session) usedStatement(m message) *preparedStatement {
	_, rest := cutCBytes(m.body)
	switch {
	case m.kind == 'B':
		return s.lookupStatement(cBytes(rest))
	case m.kind == 'D' && bytes.HasPrefix(m.body, []byte("S")):
		return s.lookupStatement(cBytes(m.body[1:]))
	}
	return nil
}

// retry returns messages that prepare a statement at its use, as Postgres does after DDL. A trial under another name
// leaves the placeholder if it fails, and its error answers the client's message.
func (st *staleStatements) retry(p *preparedStatement) []byte {
	st.retried = p
	return slices.Concat(closeOwn, p.encodeParse(ownStatement), closeOwn, encodeClose(p.name), p.encodeParse(p.name), encode('D', []byte("S"+p.name+"\x00")))
}

// filter removes the responses to retry. fits is false if the statement now runs with a result that the client would misread.
func (st *staleStatements) filter(b []byte) (rest []byte, fits bool) {
	var kept []byte
	for len(b) > 0 && st.retried != nil {
		m := firstMessage(b)
		b = b[len(m.all):]
		switch {
		case !oneOf(m.kind, "13tTn"):
			kept = append(kept, m.all...)
			if m.kind == 'E' {
				st.retried = nil
			}
		case m.long || !st.retried.signature.recordOrCompare(m):
			return nil, false
		case oneOf(m.kind, "Tn"):
			st.retried.stale, st.retried = notStale, nil
		}
	}
	return append(kept, b...), true
}

// caused reports whether an error is that of refuseStale or of a placeholder.
func (st *staleStatements) caused(m message) bool {
	return st.present && !m.long && errorField(m.body, 'C') == "22P02" && bytes.Contains(m.body, []byte(staleText))
}
