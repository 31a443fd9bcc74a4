// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// Encodes a "probe" in the extended query protocol. That is a statement which the gateway adds to a transaction that
// writes, to find its commit in the WAL if the server is lost. It either returns the XID, or writes a "marker": a WAL
// message with the XID and a random "token". Its statement and portal have names, so that the client's unnamed ones
// survive. A "label" is a Parse of a mere comment after it, which makes pg_stat_activity show the client's SQL again.

const (
	labelName     = probeName + "_label"
	maxLabelBytes = 1024 // the default of track_activity_query_size
)

// Both probes take the token, as a binary bytea.
var (
	parseProbe = map[traceMethod][]byte{
		byXID:    encode('P', []byte(probeName+"\x00"+xidProbeSQL+"\x00\x00\x01\x00\x00\x00\x11")),
		byMarker: encode('P', []byte(probeName+"\x00"+markerProbeHead+"$1"+markerProbeTail+"\x00\x00\x01\x00\x00\x00\x11")),
	}
	bindProbe = encode('B', slices.Concat([]byte(probeName+"\x00"+probeName+"\x00"), []byte{0, 1, 0, 1, 0, 1, 0, 0, 0, committrace.TokenBytes},
		make([]byte, committrace.TokenBytes), []byte{0, 0}))
	executeProbe     = encode('E', []byte(probeName+"\x00\x00\x00\x00\x00"))
	closeProbe       = encodeClose(probeName)
	closeProbePortal = encode('C', []byte("P"+probeName+"\x00"))
	closeLabel       = encodeClose(labelName)

	flushMessage = encode('H', nil)
	syncMessage  = encode('S', nil)
)

func encodeClose(statement string) []byte { return encode('C', []byte("S"+statement+"\x00")) }

// appendProbe appends a probe's messages. keep means that its statement may stay prepared.
func (t *tracer) appendProbe(out []byte, keep bool) []byte {
	t.probe.keeps = keep
	// t.prepared is the kind of probe that the server surely has as a prepared statement, and unsurveyed stands for
	// none.
	if !keep || t.prepared != t.method() {
		out = append(append(out, closeProbe...), closeLabel...) // a cancel may have left them
		t.prepared, out = unsurveyed, append(out, parseProbe[t.method()]...)
	}
	out = append(out, bindProbe...)
	copy(out[len(out)-2-len(t.token):], t.nextToken()) // only the count of result formats follows the token
	out = append(append(out, executeProbe...), closeProbePortal...)
	if !keep {
		out = append(out, closeProbe...)
	}
	return out
}

// appendLabel puts the text of a client's Parse message back into pg_stat_activity, which shows the latest statement. It
// is a comment, since the statement itself might not parse a second time.
func appendLabel(out, parse []byte, encoding string) []byte {
	if parse == nil {
		return out
	}
	_, rest := cutCBytes(firstMessage(parse).body)
	sql, from := bytes.TrimLeft(cBytes(rest), spaces), len(out)
	valid := encoding == "UTF8" && utf8.Valid(sql)
	out = append(out, "P\x00\x00\x00\x00"+labelName+"\x00-- "...)
	for i, c := range sql {
		if i >= maxLabelBytes && utf8.RuneStart(c) {
			break
		}
		if c == '\n' || c == '\r' {
			c = ' '
		} else if c >= utf8.RuneSelf && !valid {
			c = '?'
		}
		out = append(out, c)
	}
	return append(endMessage(append(out, 0, 0, 0), from), closeLabel...)
}

// lastMessage returns the bounds of the last message of one of these types, or zeros.
func lastMessage(b []byte, kinds string) (from, to int) {
	at := 0
	eachMessage(b, func(m message) {
		at += len(m.all)
		if oneOf(m.kind, kinds) {
			from, to = at-len(m.all), at
		}
	})
	return from, to
}

func countMessages(b []byte, kinds string) (n int) {
	eachMessage(b, func(m message) {
		if oneOf(m.kind, kinds) {
			n++
		}
	})
	return n
}
