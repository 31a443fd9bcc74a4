// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"net/url"
	"slices"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Docker Swarm updates one node after another, and stops the next as soon as the last one is healthy. So `health
// --rejoined` passes only once this node votes and replicates again.
//
// That alone would deadlock a cluster whose nodes are all down. An overlay network has DNS names only for healthy tasks
// (containers), and no node rejoins before it finds the others. So a node also passes if it knows no primary and
// firstTask reports that the service has no healthy task.

// firstTaskChecks is how many checks in a row must find no other task. A single lookup may be slow, or come before
// Docker has learnt the network's names.
const firstTaskChecks = 2

// rejoinTracker answers `health --rejoined`. Swarm has one check for two purposes: an update goes on at its first success,
// and later failures kill the task. So it passes for good once it has passed.
type rejoinTracker struct {
	passed atomic.Bool
	first  atomic.Int32 // checks in a row that have found no other task
}

func (r *rejoinTracker) check(ctx context.Context, v *view.View, firstTask func(context.Context) bool) checkResult {
	if r.passed.Load() {
		return checkPassed
	}
	a := hasRejoined(v)
	if a.ok || v.ServingPrimary() != 0 || firstTask == nil || !firstTask(ctx) {
		r.first.Store(0)
	} else if r.first.Add(1) >= firstTaskChecks {
		a = checkPassed // an overlay names only healthy tasks, and the others need one name to find each other
	}
	if a.ok {
		r.passed.Store(true)
	}
	return a
}

// hasRejoined reports whether this node does its part, so that another one may stop.
func hasRejoined(v *view.View) checkResult {
	if v.Serving() {
		return checkPassed
	}
	if a := inService(v); !a.ok || v.State == nil {
		return a
	}
	switch own := role(v, v.Self); {
	case v.ServingPrimary() == 0:
		return checkFailed("this node knows of no primary")
	case own == status.RoleUnknown || isFutureVoter(v, v.Self):
		return checkFailed("this node does not vote yet")
	// D.Set is the primary with its synchronous standbys.
	case own == status.RoleStandby && !v.State.Async() && !slices.Contains(v.State.D.Set, v.Self):
		return checkFailed("not a synchronous standby yet")
	}
	return isReady(v, url.Values{"mode": {"write"}})
}
