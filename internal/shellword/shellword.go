// SPDX-License-Identifier: Apache-2.0

package shellword

import (
	"regexp"
	"strings"
)

var plain = regexp.MustCompile(`^[\w@:/.+=-]+$`)

// Quote makes text one argument of a command. People read the result, so it has quotes only if it needs them.
func Quote(text string) string {
	if plain.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
