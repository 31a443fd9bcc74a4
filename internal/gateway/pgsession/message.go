// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"
)

func text(body []byte) string { s, _ := cut(body); return s }

// cut splits a message's body after its first text.
func cut(body []byte) (string, []byte) {
	text, rest, _ := bytes.Cut(body, []byte{0})
	return string(text), rest
}

// field is one of an error's fields.
func field(body []byte, kind byte) string {
	for len(body) > 1 {
		value, rest := cut(body[1:])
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

func errorOf(severity, code, message string) []byte {
	b, err := (&pgproto3.ErrorResponse{Severity: severity, SeverityUnlocalized: severity, Code: code, Message: message}).Encode(nil)
	if err != nil {
		panic(fmt.Sprintf("keep: %v", err)) // only for texts of a gigabyte
	}
	return b
}
