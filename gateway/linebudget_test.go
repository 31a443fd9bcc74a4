// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"
	"time"
)

// TestLineBudget: a login's lines do not wait, and no pause earns a link more than one burst.
func TestLineBudget(t *testing.T) {
	var b lineBudget
	now := time.Unix(1, 0)
	for login := range 100 {
		now = now.Add(2 * minPollInterval)
		if wait := b.spend(now, minPollInterval) + b.spend(now, lineCost) + b.spend(now, lineCost); wait != 0 {
			t.Fatalf("login %d waits %s", login, wait)
		}
	}
	const flood = 1000
	began := now.Add(time.Hour)
	now = began
	for range flood {
		now = now.Add(b.spend(now, lineCost))
	}
	if took := now.Sub(began); took != flood*lineCost-lineBurst {
		t.Errorf("%d lines are read in %s", flood, took)
	}
}
