// SPDX-License-Identifier: Apache-2.0

package guc

import (
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Int reads an integer setting without a unit as Postgres does: also in octal or hexadecimal, and a fraction is rounded.
func Int(value string) (n int, ok bool) {
	value = strings.TrimSpace(value)
	if n, err := strconv.ParseInt(value, 0, 32); err == nil {
		return int(n), true
	}
	f, err := strconv.ParseFloat(value, 64)
	if err != nil || !(math.Abs(f) <= math.MaxInt32) {
		return 0, false
	}
	return int(math.RoundToEven(f)), true
}

var timeUnits = map[string]time.Duration{
	"us": time.Microsecond, "ms": time.Millisecond, "s": time.Second, "min": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
}

// Duration parses a time setting. base is the unit of a bare number, to which Postgres rounds.
func Duration(value string, base time.Duration) (d time.Duration, ok bool) {
	if n, ok := Int(value); ok {
		return time.Duration(n) * base, true
	}
	value = strings.TrimSpace(value)
	number := strings.TrimRightFunc(value, unicode.IsLetter)
	unit, known := timeUnits[value[len(number):]]
	f, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if f *= float64(unit) / float64(base); err != nil || !known || !(math.Abs(f) <= math.MaxInt32) {
		return 0, false
	}
	return time.Duration(math.RoundToEven(f)) * base, true
}
