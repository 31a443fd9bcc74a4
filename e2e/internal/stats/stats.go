// SPDX-License-Identifier: Apache-2.0

package stats

import "slices"

// Median is the middle value, the mean of the middle two, or zero if there is none.
func Median[T ~int64 | ~float64](values []T) T {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
