// SPDX-License-Identifier: Apache-2.0

package api

import (
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// A node does all its deciding in one event loop. If that hangs, the HTTP server still answers, so an answer alone does
// not show that the node is alive. The View has the time of the loop's last step, which must keep changing.

// stallTimeout is how long the node's loop may stall before it counts as dead. A step takes microseconds; the rest
// allows for swapping.
const stallTimeout = 10 * time.Second

// livenessTracker detects a stalled node loop by comparing its clock between probes. That suffices, because liveness
// probes repeat.
type livenessTracker struct {
	mu    sync.Mutex
	now   time.Duration // the last View.Now that was seen; zero: the loop did not answer
	since time.Time     // when it was first seen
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
