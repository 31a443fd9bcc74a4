// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"strings"
)

// Adds a "probe" to a simple query. That is a statement of the gateway's by which the commit can be found in the WAL if
// the server is lost: it returns the XID, or writes a "marker" with the XID and a random token. An autocommit query
// commits at the end of its string, so the probe has to be part of that string. It must neither be swallowed by an open
// comment or literal, nor change the error of an incomplete statement.

// flushSQL fills the server's send buffer. A query string has no other silent way to send its results before its commit.
// repeat makes a call for each copy, so a longer text is cheaper.
const flushSQL = ";SELECT pg_catalog.repeat('flush the result', 512)"

// queryEnd is how a query string ends.
type queryEnd uint8

const (
	endsUnknown queryEnd = iota // perhaps within a literal or a comment, which would swallow the probe
	endsBare
	endsInLineComment
	endsWithSemicolon // and perhaps comments
)

// endOf judges the string of a single statement.
func endOf(sql string) queryEnd {
	end := endsBare
	for sql != "" {
		n, comment := scanToken(sql)
		switch {
		case n < 0:
			return endsUnknown
		case sql[0] == ';':
			end = endsWithSemicolon
		case comment && sql[0] == '-' && n == len(sql) && end == endsBare:
			end = endsInLineComment
		}
		sql = sql[n:]
	}
	return end
}

// appendProbedQuery appends a simple query whose string goes on with the probe. They share a transaction, and the
// server's log and pg_stat_activity show them together.
func (t *tracer) appendProbedQuery(out []byte, query message, flush bool) []byte {
	from := len(out)
	out = append(append(out, "Q\x00\x00\x00\x00"...), cBytes(query.body)...)
	if t.probe.end != endsBare {
		out = append(out, '\n')
	}
	out = append(out, ";/* "+probeName+" */"...)
	if t.method() == byMarker {
		out = hex.AppendEncode(append(out, markerProbeHead+`E'\\x`...), t.nextToken())
		out = append(out, "'"+markerProbeTail...)
	} else {
		out = append(out, xidProbeSQL...)
	}
	// left counts the added statements, whose responses the client must not get.
	t.probe.left = 1
	if flush {
		out, t.probe.left = append(out, flushSQL...), 2
	}
	return endMessage(append(out, 0), from)
}

// endMessage fills in the length of the message that begins at from.
func endMessage(out []byte, from int) []byte {
	binary.BigEndian.PutUint32(out[from+1:], uint32(len(out)-from-1))
	return out
}

// restoreError returns the error that the query would have got alone. That of an incomplete statement names our semicolon.
func (end queryEnd) restoreError(m message) []byte {
	const ours, alone = ` at or near ";"`, " at end of input"
	position, err := strconv.Atoi(errorField(m.body, 'P')) // errors in a routine's SQL have none
	if err != nil || m.long || end == endsWithSemicolon || !strings.HasSuffix(errorField(m.body, 'M'), ours) {
		return m.all
	}
	body := bytes.Replace(m.body, []byte(ours), []byte(alone), 1)
	if end == endsInLineComment { // the position counts the newline that was added
		body = bytes.Replace(body, []byte("\x00P"+strconv.Itoa(position)), []byte("\x00P"+strconv.Itoa(position-1)), 1)
	}
	return encode('E', body)
}
