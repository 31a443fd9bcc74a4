// SPDX-License-Identifier: Apache-2.0

package restored

import (
	"encoding/hex"
	"strings"
)

// SelectNames returns a statement for a single-user server, whose output ParseNames reads. Names may hold any
// character, and that server prints values in quotes without escaping them. So each name is written in hex, after a
// fixed word.
func SelectNames(column, from string) string {
	return "SELECT 'name ' || encode(namesend(" + column + "), 'hex') FROM " + from + "\n"
}

// ParseNames returns the names in the output of SelectNames.
func ParseNames(output string) (names []string) {
	for _, rest := range strings.Split(output, `"name `)[1:] {
		digits, _, _ := strings.Cut(rest, `"`)
		if name, err := hex.DecodeString(digits); err == nil {
			names = append(names, string(name))
		}
	}
	return names
}
