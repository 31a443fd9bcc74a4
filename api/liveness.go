// SPDX-License-Identifier: Apache-2.0

package api

import (
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// stallTimeout is how long the node's loop may stall before it counts as dead. A step takes microseconds; the rest
// allows for swapping.
const stallTimeout = 10 * time.Second

// livenessTracker detects a stalled node loop by comparing its clock between probes. That suffices, because liveness
// probes repeat.
type livenessTracker struct {
	mu    sync.Mutex
	now   time.Duration
	since time.Time
}

func (p *livenessTracker) check(v *view.View, at time.Time) checkResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.since.IsZero() || (v.Now != 0 && v.Now != p.now) {
		p.now, p.since = v.Now, at
		return checkPassed
	}
	if at.Sub(p.since) >= stallTimeout {
		return checkFailed("the node's event loop is stalled")
	}
	return checkPassed
}
