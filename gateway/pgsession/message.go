// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"
)

func cString(body []byte) string { s, _ := cutCString(body); return s }

// cutCString splits a message body after its first NUL-terminated string.
func cutCString(body []byte) (string, []byte) {
	text, rest := cutCBytes(body)
	return string(text), rest
}

// cBytes and cutCBytes are cString and cutCString without a copy.
func cBytes(body []byte) []byte { b, _ := cutCBytes(body); return b }

func cutCBytes(body []byte) (text, rest []byte) {
	text, rest, _ = bytes.Cut(body, []byte{0})
	return text, rest
}

// errorField returns a field of an ErrorResponse or NoticeResponse.
func errorField(body []byte, kind byte) string {
	for len(body) > 1 {
		value, rest := cutCString(body[1:])
		if body[0] == kind {
			return value
		}
		body = rest
	}
	return ""
}

func encode(kind byte, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(body)+4)), body...)
}

func encodeError(severity, code, message string) []byte {
	b, err := (&pgproto3.ErrorResponse{Severity: severity, SeverityUnlocalized: severity, Code: code, Message: message}).Encode(nil)
	if err != nil {
		panic(fmt.Sprintf("pgsession: %v", err)) // only for messages of a gigabyte
	}
	return b
}

func encodeQuery(text string) []byte { return encode('Q', append([]byte(text), 0)) }

// message is a protocol message, or the first chunk of one that is longer than the buffer.
type message struct {
	kind byte
	body []byte
	all  []byte // including the header
	long bool   // body is truncated
}

// eachMessage calls f for every message in b.
func eachMessage(b []byte, f func(message)) {
	for len(b) > 0 {
		m := firstMessage(b)
		f(m)
		b = b[len(m.all):]
	}
}

func firstMessage(b []byte) message {
	size := int(binary.BigEndian.Uint32(b[1:])) + 1
	n := min(size, len(b))
	return message{kind: b[0], body: b[headerSize:n], all: b[:n], long: size > len(b)}
}

// isRow reports whether a backend message is a DataRow or CopyData.
func isRow(kind byte) bool { return kind == 'D' || kind == 'd' }

// rowsLength returns the length of the rows at the start of backend messages.
func rowsLength(b []byte) (n int) {
	for n < len(b) && isRow(b[n]) {
		n += int(binary.BigEndian.Uint32(b[n+1:])) + 1
	}
	return min(n, len(b))
}
