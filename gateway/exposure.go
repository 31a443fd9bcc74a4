// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"sync"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
)

// Postgres hides a commit from other sessions until its standbys have it. One whose wait was cancelled, or that has not
// waited, is "exposed": they see it, although a failover could undo it. A client that looks for its row would then
// take it for durable, and so would one that inserts it again with ON CONFLICT DO NOTHING. So while a commit may be
// exposed, all responses of that primary are held back until its WAL is replicated (PROTOCOL 16.26.b).
//
// A gateway learns of such a commit from a session of its own. It tells the node, which tells the other gateways.

// exposure is a gateway's knowledge of exposed commits.
type exposure struct {
	// latest is nil once all of them are replicated. Each report is a new pointer, so that the end of a wait cannot
	// withdraw a report that came during it.
	latest atomic.Pointer[primaryTerm]
}

// primaryTerm is the time of one primary.
type primaryTerm struct {
	cluster string
	epoch   cluster.Epoch
}

func termOf(to Target) primaryTerm { return primaryTerm{to.cluster, to.epoch} }

// report records that a commit may be exposed. What concerns an earlier primary does not replace a later one's.
func (e *exposure) report(term primaryTerm) {
	for {
		was := e.latest.Load()
		isOutdated := was != nil && was.cluster == term.cluster && was.epoch > term.epoch
		if isOutdated || e.latest.CompareAndSwap(was, &term) {
			return
		}
	}
}

// learn takes a node's update.
func (e *exposure) learn(m NodeUpdate) {
	if m.Exposed && (m.Writes || m.Holds) {
		e.report(primaryTerm{m.Cluster, m.Epoch})
	}
}

// at returns the report that concerns a server, or nil.
func (e *exposure) at(to Target) *primaryTerm {
	if report := e.latest.Load(); report != nil && *report == termOf(to) {
		return report
	}
	return nil
}

// withdraw records that all WAL from before a report is replicated.
func (e *exposure) withdraw(report *primaryTerm) { e.latest.CompareAndSwap(report, nil) }

// exposedWAL is a node's knowledge of exposed commits.
type exposedWAL struct {
	mu      sync.Mutex
	reports uint64      // how many there have been
	set     bool        // the last one is not known to be replicated
	end     cluster.LSN // covers it; zero: no position was read since
}

// Expose tells the gateways that sessions may see a commit which is not replicated. It does not block.
func (h *NodeServer) Expose() {
	h.exposed.report()
	h.Changed()
}

func (e *exposedWAL) report() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.reports, e.set, e.end = e.reports+1, true, 0
}

func (e *exposedWAL) isSet() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.set
}

// watch is called before the WAL positions are read, and its result with them.
func (e *exposedWAL) watch() func(flushed, replicated cluster.LSN) {
	e.mu.Lock()
	defer e.mu.Unlock()
	reports := e.reports
	return func(flushed, replicated cluster.LSN) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if !e.set || e.reports != reports {
			return
		}
		if e.end == 0 || e.end > flushed { // the latter after a rewind
			e.end = flushed
		}
		e.set = replicated < e.end
	}
}
