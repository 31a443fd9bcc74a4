// SPDX-License-Identifier: Apache-2.0

package poll

import (
	"context"
	"time"
)

const (
	delayShare  = 16 // a wait ends at most a sixteenth later than it could
	maxInterval = 200 * time.Millisecond
)

// Interval is the time until the next check of a wait that has lasted this long. It is never less than shortest.
func Interval(shortest, waited time.Duration) time.Duration {
	return max(shortest, min(waited/delayShare, maxInterval))
}

// Pacer spaces the checks of one wait.
type Pacer struct {
	shortest time.Duration
	began    time.Time
}

// Begin starts a wait whose first checks are shortest apart.
func Begin(shortest time.Duration) Pacer { return Pacer{shortest: shortest, began: time.Now()} }

// Next sleeps until the next check is due. It returns false if ctx ends first.
func (p Pacer) Next(ctx context.Context) bool {
	return Sleep(ctx, Interval(p.shortest, time.Since(p.began)))
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Until calls check until it reports done or an error, or ctx ends.
func Until(ctx context.Context, shortest time.Duration, check func() (done bool, err error)) error {
	for pace := Begin(shortest); ; {
		if done, err := check(); err != nil || done {
			return err
		}
		if !pace.Next(ctx) {
			return context.Cause(ctx)
		}
	}
}

// hintlessInterval is how often a costly check is made although a cheap sign speaks against it.
const hintlessInterval = 50 * time.Millisecond

// Hint spares a costly check, such as a query, while a cheap sign shows that it would be in vain. The check is still made
// now and then: the sign may be wrong, and only the check finds errors.
type Hint struct{ checked time.Time }

// Due reports whether to check now.
func (h *Hint) Due(likely bool) bool {
	if !likely && time.Since(h.checked) < hintlessInterval {
		return false
	}
	h.checked = time.Now()
	return true
}
