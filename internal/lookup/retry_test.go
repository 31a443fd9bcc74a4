// SPDX-License-Identifier: Apache-2.0

package lookup

import "testing"

// TestHasten: it ends the present attempts at that peer, and neither later ones nor those at others.
func TestHasten(t *testing.T) {
	var r Retries
	r.Hasten("a")
	first, endFirst := r.Begin(t.Context(), "a")
	second, endSecond := r.Begin(t.Context(), "a") // at another address
	other, endOther := r.Begin(t.Context(), "b")
	if first.Err() != nil {
		t.Error("an earlier sign ends an attempt")
	}
	r.Hasten("a")
	if first.Err() == nil || second.Err() == nil || other.Err() != nil {
		t.Errorf("the attempts have ended with %v, %v and %v", first.Err(), second.Err(), other.Err())
	}
	endFirst()
	endSecond()
	endOther()
	if len(r.attempts) != 0 {
		t.Errorf("%d attempts are remembered", len(r.attempts))
	}
}
