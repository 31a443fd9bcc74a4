// SPDX-License-Identifier: Apache-2.0

package clientauth

import "testing"

func TestStricter(t *testing.T) {
	byStrictness := []Verdict{Admitted, NeedsPassword, Rejected}
	for i, a := range byStrictness {
		for j, b := range byStrictness {
			if got, want := a.Stricter(b), byStrictness[max(i, j)]; got != want {
				t.Errorf("of %q and %q: %q, want %q", a, b, got, want)
			}
		}
	}
}
