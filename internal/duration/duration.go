// SPDX-License-Identifier: Apache-2.0

package duration

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// term matches a number and its unit.
var term = regexp.MustCompile(`([0-9.]+) *([a-z]+) *`)

// symbols has the units that may be spelled out, in the singular.
var symbols = map[string]string{"day": "d", "hour": "h", "hr": "h", "minute": "m", "min": "m", "second": "s", "sec": "s"}

// abbreviate turns "1 Hour 30 minutes" into 1h30m.
func abbreviate(text string) string {
	return term.ReplaceAllStringFunc(strings.ToLower(strings.TrimSpace(text)), func(found string) string {
		m := term.FindStringSubmatch(found)
		return m[1] + cmp.Or(symbols[strings.TrimSuffix(m[2], "s")], m[2])
	})
}

// Parse is time.ParseDuration with whole days in front, as in 1d12h, and with units in words, as in "1 day 12 hours". A
// negative duration is not ok.
func Parse(text string) (d time.Duration, ok bool) {
	text = abbreviate(text)
	if days, rest, found := strings.Cut(text, "d"); found {
		n, err := strconv.ParseUint(days, 10, 16)
		if err != nil {
			return 0, false
		}
		d, text = time.Duration(n)*24*time.Hour, cmp.Or(rest, "0")
	}
	rest, err := time.ParseDuration(text)
	if err != nil || d+rest < d { // negative, or an overflow
		return 0, false
	}
	return d + rest, true
}
