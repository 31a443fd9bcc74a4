// SPDX-License-Identifier: Apache-2.0

package stats

import "testing"

func TestMedian(t *testing.T) {
	for want, values := range map[float64][]float64{0: nil, 7: {7}, 3: {4, 2}, 5: {9, 1, 5}} {
		if got := Median(values); got != want {
			t.Errorf("the median of %v is %v, not %v", values, want, got)
		}
	}
}
