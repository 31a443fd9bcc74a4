// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	freeRetries         = 3 // failures that cause no delay: a few are normal while Postgres starts or is promoted
	minBackgroundDelay  = 100 * time.Millisecond
	maxUrgentDelay      = time.Second // for a task that clients may be waiting for
	maxBackgroundDelay  = 10 * time.Second
	maxBackgroundDouble = 10
)

// backgroundRetries are the background tasks whose last attempt has failed. A new epoch or run of Postgres begins
// without any, so that they never delay a failover.
type backgroundRetries []backgroundRetry

type backgroundRetry struct {
	kind     TaskKind
	peer     cluster.Incarnation // zero unless the task is for one
	epoch    cluster.Epoch
	failures int // consecutive ones
	failedAt time.Duration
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
	n := r.failures - freeRetries - 1
	return n >= 0 && now < r.failedAt+min(minBackgroundDelay<<min(n, maxBackgroundDouble), limit)
}

// mayStart reports whether a background task neither runs nor waits after failures, for which limit is the longest
// delay.
func (m *Machine) mayStart(k TaskKind, limit time.Duration) bool {
	return !m.tasks.inBackground(k) && !m.retryOf(k, 0).waits(m.now, limit)
}

// countBackgroundFailure records the outcome of a background task.
func (m *Machine) countBackgroundFailure(t *runningTask, err error) {
	if t.canceled || t.Epoch != m.epoch() {
		return
	}
	failures := m.retryOf(t.Kind, t.Peer).failures + 1
	if t.Kind == TaskWatchFlush && m.now >= t.began+maxUrgentDelay { // it runs until it fails, so only an early end counts
		err = nil
	}
	all := &m.node.backgroundRetries
	*all = slices.DeleteFunc(*all, func(r backgroundRetry) bool { return r.epoch != t.Epoch || (r.kind == t.Kind && r.peer == t.Peer) })
	if err != nil {
		*all = append(*all, backgroundRetry{kind: t.Kind, peer: t.Peer, epoch: t.Epoch, failures: failures, failedAt: m.now})
	}
}
