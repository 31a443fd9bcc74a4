// SPDX-License-Identifier: Apache-2.0

package agent

// Most background tasks are started again as soon as they are due, which for some is at the next step. One that keeps
// failing would then load Postgres and fill the log. So the failures of each kind are counted, and after a few of them
// the next attempt waits, twice as long each time.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	freeRetries         = 3 // failures that cause no delay: a few are normal while Postgres starts or is promoted
	minBackgroundDelay  = 100 * time.Millisecond
	maxUrgentDelay      = time.Second      // for a task that clients may be waiting for
	maxBackgroundDelay  = 10 * time.Second // for the others
	maxBackgroundDouble = 10               // more doublings could overflow
)

// backgroundRetries are the background tasks whose last attempt has failed. A new epoch or run of Postgres begins
// without any, so that they never delay a failover.
type backgroundRetries []backgroundRetry

// backgroundRetry counts the failures of one task. There is at most one for each kind and peer.
type backgroundRetry struct {
	kind     TaskKind
	peer     cluster.Incarnation // zero unless the task is for one
	epoch    cluster.Epoch       // in which it failed; an entry of an older one does not count
	failures int                 // consecutive ones
	failedAt time.Duration       // the last of them
}

// retryOf returns the recent failures of a task; without any, its zero value.
func (m *Machine) retryOf(k TaskKind, peer cluster.Incarnation) backgroundRetry {
	for _, r := range m.node.backgroundRetries {
		if r.kind == k && r.peer == peer && r.epoch == m.epoch() {
			return r
		}
	}
	return backgroundRetry{}
}

// waits reports whether the next attempt has to wait. The delay doubles with each failure, up to limit.
func (r backgroundRetry) waits(now, limit time.Duration) bool {
	if r.failures <= freeRetries {
		return false
	}
	doublings := min(r.failures-freeRetries-1, maxBackgroundDouble)
	return now < r.failedAt+min(minBackgroundDelay<<doublings, limit)
}

// mayStart reports whether a background task neither runs nor waits after failures, for which limit is the longest
// delay.
func (m *Machine) mayStart(k TaskKind, limit time.Duration) bool {
	return !m.tasks.inBackground(k) && !m.retryOf(k, 0).waits(m.now, limit)
}

// countBackgroundFailure counts a failed background task. A success clears the count.
func (m *Machine) countBackgroundFailure(t *runningTask, err error) {
	if t.canceled || t.Epoch != m.epoch() {
		return
	}
	failures := m.retryOf(t.Kind, t.Peer).failures + 1
	all := &m.node.backgroundRetries
	*all = slices.DeleteFunc(*all, func(r backgroundRetry) bool {
		sameTask := r.kind == t.Kind && r.peer == t.Peer
		return sameTask || r.epoch != t.Epoch
	})
	// A watch runs until it fails, so only an early end counts.
	watchedLongEnough := t.Kind == TaskWatchFlush && m.now >= t.began+maxUrgentDelay
	if err == nil || watchedLongEnough {
		return
	}
	*all = append(*all, backgroundRetry{kind: t.Kind, peer: t.Peer, epoch: t.Epoch, failures: failures, failedAt: m.now})
}
