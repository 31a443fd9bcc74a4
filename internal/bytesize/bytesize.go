// SPDX-License-Identifier: Apache-2.0

package bytesize

import (
	"math"
	"strconv"
)

var units = []string{"B", "kB", "MB", "GB", "TB", "PB", "EB"}

// Format rounds down, and takes at most 7 characters: 512 B, 9 GB, 1.25 GB, 1023 MB.
func Format[N ~int | ~int64 | ~uint64](bytes N) string {
	unit := unitFor(float64(bytes))
	return number(float64(bytes), unit) + " " + units[unit]
}

// Part formats a part of a total in the total's unit: 12 of 23 MB.
func Part(part, total int64) string {
	return number(float64(part), unitFor(float64(total))) + " of " + Format(total)
}

// unitFor returns an index of units.
func unitFor(bytes float64) (unit int) {
	for ; bytes >= 1024; bytes /= 1024 {
		unit++
	}
	return unit
}

// number keeps three digits, so that a message can compare two sizes that are close.
func number(bytes float64, unit int) string {
	n, scale := math.Ldexp(bytes, -10*unit), 1.0
	switch {
	case n < 10:
		scale = 100
	case n < 100:
		scale = 10
	}
	return strconv.FormatFloat(math.Floor(n*scale)/scale, 'f', -1, 64)
}
