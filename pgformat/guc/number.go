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

var (
	timeUnits = map[string]time.Duration{
		"us": time.Microsecond, "ms": time.Millisecond, "s": time.Second, "min": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
	}
	sizeUnits = map[string]int64{"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
)

// Duration parses a time setting. base is the unit of a bare number, to which Postgres rounds.
func Duration(value string, base time.Duration) (d time.Duration, ok bool) {
	return withUnit(value, base, timeUnits)
}

// Bytes parses a size in the same way. A negative one, which turns some settings off, is zero.
func Bytes(value string, base int64) (bytes uint64, ok bool) {
	n, ok := withUnit(value, base, sizeUnits)
	return uint64(max(n, 0)), ok
}

func withUnit[T ~int64](value string, base T, units map[string]T) (T, bool) {
	if n, ok := Int(value); ok {
		return T(n) * base, true
	}
	value = strings.TrimSpace(value)
	number := strings.TrimRightFunc(value, unicode.IsLetter)
	unit, known := units[value[len(number):]]
	f, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if f *= float64(unit) / float64(base); err != nil || !known || !(math.Abs(f) <= math.MaxInt32) {
		return 0, false
	}
	return T(math.RoundToEven(f)) * base, true
}
