// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"strings"
	"testing"
)

func TestDecodeAndEncode(t *testing.T) {
	for content, want := range map[string]string{
		"":                              "",
		"a":                             "a",
		"é\r\n":                         "é\r\n",
		"\ufeff":                        "",
		"\ufeffé\ufeff":                 "é\ufeff",
		"caf\xe9":                       "caf\xe9",
		"\ufeffcaf\xe9":                 "caf\xe9",
		"\xff\xfe":                      "",
		"\xff\xfe\xe9\x00\r\x00\n\x00":  "é\r\n",
		"\xfe\xff\x00a\xd8\x3d\xdc\x18": "a🐘",
		"\xff\xfe" + strings.Repeat("\x3d\xd8\x18\xdca\x00", 5000): strings.Repeat("🐘a", 5000),
	} {
		if got := Decode(content); got != want {
			t.Errorf("%.20q is decoded as %.20q", content, got)
		}
		if got := EncodeLike(content, want); got != content {
			t.Errorf("%.20q is written back as %.20q", content, got)
		}
	}
}
