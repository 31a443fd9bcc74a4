// SPDX-License-Identifier: Apache-2.0

package gateway

import "time"

// lineBurst is how much delay a quiet link has saved up. The three lines of a login then pass at once: even the shortest
// sleep takes a millisecond, which is a tenth of that login.
const lineBurst = 5 * time.Millisecond

// lineBudget limits the rate at which a node reads one link (PROTOCOL 16.1).
type lineBudget struct{ paidUntil time.Time }

// spend charges a delay, and returns how much of it has to pass now.
func (b *lineBudget) spend(now time.Time, delay time.Duration) time.Duration {
	if earliest := now.Add(-lineBurst); b.paidUntil.Before(earliest) {
		b.paidUntil = earliest
	}
	b.paidUntil = b.paidUntil.Add(delay)
	return max(0, b.paidUntil.Sub(now))
}
