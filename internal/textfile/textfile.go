// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Mark is the byte order mark in UTF-8. Files that were joined may have one in the middle, which Decode leaves.
const Mark = "\ufeff"

// Decode drops a leading byte order mark, and converts UTF-16 to UTF-8. Other content keeps its bytes, even if they
// are no valid UTF-8: it may be a secret, or in the encoding of a database.
func Decode[Content string | []byte](content Content) string {
	text, _, _ := transform.String(unicode.BOMOverride(transform.Nop), string(content)) // these decoders never fail
	return text
}

// EncodeLike reverses Decode for the edited text of a file, whose content was original.
func EncodeLike(original, text string) string {
	for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
		encoder := unicode.UTF16(order, unicode.IgnoreBOM).NewEncoder() // it never fails
		if mark, _ := encoder.String(Mark); strings.HasPrefix(original, mark) {
			encoded, _ := encoder.String(text)
			return mark + encoded
		}
	}
	if strings.HasPrefix(original, Mark) {
		return Mark + text
	}
	return text
}
