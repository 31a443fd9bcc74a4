// SPDX-License-Identifier: Apache-2.0

package rewindrelay

import (
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

func TestBind(t *testing.T) {
	b := &pgproto3.Bind{Parameters: [][]byte{[]byte(`it's $2\`), nil}, ResultFormatCodes: []int16{pgproto3.BinaryFormat}}
	if got, err := bind("f($1::text, $2, $3)", b); err != nil || got != `f(E'it''s $2\\'::text, NULL, $3)` {
		t.Errorf("%s, %v", got, err)
	}
	b.ResultFormatCodes = nil
	if _, err := bind("f()", b); err == nil {
		t.Error("a client that expects text would get binary values")
	}
}
