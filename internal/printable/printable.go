// SPDX-License-Identifier: Apache-2.0

package printable

import (
	"strings"
	"unicode"
)

// Text replaces each character that is not printable by a question mark.
func Text(reported string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, reported)
}
