// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"sync"
	"time"
)

// A statement that is sent to a machine without power is never acknowledged by TCP. It is "cleared" of the suspicion that it has
// crashed its server, so that it can be sent again, or its client be invited to retry (PROTOCOL 16.17).
//
// That is evidence, and no proof. A kernel delays its acknowledgement by up to 200 ms, so a statement that kills the whole
// machine within that time looks the same. Its retry cannot be recognized either, since it may come with other values in another
// session. So after one such loss, the gateway clears nothing that might be a retry.

// retryPeriod is how long clients are taken to retry, once their port has a server again.
const retryPeriod = 30 * time.Second

// clearances decides which unacknowledged statements of one port are cleared. It is safe for concurrent use.
type clearances struct {
	mu        sync.Mutex
	clearedAt time.Time // when the first statement of the latest loss was; zero: never
	resumedAt time.Time // when a session first got a server after that; zero: none has
}

// grant reports whether a statement that was sent at that time is cleared.
func (c *clearances) grant(sentAt, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if sentAt.Before(c.clearedAt) { // it belongs to the same loss, and so is no retry
		return true
	}
	mayBeRetry := !c.clearedAt.IsZero() && (c.resumedAt.IsZero() || sentAt.Sub(c.resumedAt) < retryPeriod)
	if mayBeRetry {
		return false
	}
	c.clearedAt, c.resumedAt = now, time.Time{}
	return true
}

// noteServer records that a session has got a server.
func (c *clearances) noteServer(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resumedAt.IsZero() {
		c.resumedAt = now
	}
}
