// SPDX-License-Identifier: Apache-2.0

package lease

import "time"

// Holder is a gateway's side of one lease.
type Holder struct {
	id       ID
	until    time.Duration
	tickedAt time.Duration

	graceUntil time.Duration // see Tick
	hadGrace   bool          // since the lease was last valid at a tick
}

// NewHolder returns the holder of a lease that has just been granted.
func NewHolder(g Grant, now time.Duration) *Holder {
	h := &Holder{id: g.ID, tickedAt: now}
	h.Renew(g)
	return h
}

// ID returns that of the lease.
func (h *Holder) ID() ID { return h.id }

// Until returns the time from which nothing may be forwarded.
func (h *Holder) Until() time.Duration { return h.until }

// Renew takes the node's latest grant, and reports whether that is of this lease. If not, the lease is over, and its
// connections must end. A lease that has lapsed can be renewed, because a node grants it only if it has ended nothing.
func (h *Holder) Renew(g Grant) (goesOn bool) {
	if g.ID != h.id {
		h.until = 0
		return false
	}
	h.until = max(h.until, g.Sent+g.Term) // not from now: the grant may have waited anywhere
	return true
}

// Tick reports whether the clients that may believe in a lock must be disconnected now.
//
// A gateway that was stalled could warn nobody in time. The node may have been stalled with it, as when their machine is paused,
// so it first tries to renew. It does so once in each lapse, or one that always runs late would never disconnect anybody.
func (h *Holder) Tick(now time.Duration) (disconnect bool) {
	wasStalled := now-h.tickedAt > maxTickGap
	h.tickedAt = now
	lapsed := now >= h.until
	if wasStalled && !h.hadGrace {
		h.graceUntil = now + thawGrace
	}
	h.hadGrace = lapsed && (h.hadGrace || wasStalled)
	return lapsed && now >= h.graceUntil
}
