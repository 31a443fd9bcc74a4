// SPDX-License-Identifier: Apache-2.0

package agent

// The last steps of a handover in which the primary still serves: the target catches up, and then the clients finish.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	targetCatchUpTimeout = 5 * time.Second // without any gain (PROTOCOL 10.1.b)
	minClientHold        = Beat            // how long before the shutdown gateways queue new clients (10.1.c)
	maxClientHold        = time.Second     // the same, by default, while sessions that they keep are in a transaction
)

const (
	drainExpired = "the drain ran out, so transactions that were still open are rolled back"
	targetStops  = "the target is stopping too"
)

// approachStop waits for the target, if it has to catch up, and then for the clients.
func (h *handover) approachStop(m *Machine) {
	switch {
	case h.kind == handoverInPlace:
		h.holdClients(m, h.stopInPlace)
	case h.kind == handoverForCutOff: // no standby can catch up
		h.holdClients(m, h.abandon)
	case h.kind == handoverForRestore, h.target == m.opt.Self: // the target needs none of this WAL
		h.holdClients(m, h.stopForTarget)
	default:
		h.awaitTarget(m)
	}
}

// awaitTarget goes on once the target is close behind (PROTOCOL 10.1.b). It is asked again while clients are held, and
// releases them if the target falls back.
func (h *handover) awaitTarget(m *Machine) {
	member, target := m.st.Member(h.target), m.peers.get(h.target)
	if member == nil || target == nil {
		h.abort(m, "the target is gone")
		return
	}
	// sender is the target's row in pg_stat_replication.
	whyNot, sender := m.whyNotTarget(target, member)
	if whyNot != "" {
		h.awaitLateTarget(m, target, whyNot)
		return
	}
	lag := h.targetLag(m, sender)
	isClose := lag < cluster.SegmentBytes
	if !isClose {
		h.recordLag(lag, m.now)
	}
	// If the target lacks a logical slot, slotsAllow has made the handover wait, or has refused it.
	if !h.slotsAllow(m, target) {
		return
	}
	switch {
	// An abrupt handover kills Postgres (abandon) instead of shutting it down, and does not wait for the target.
	case h.policy().abrupt: // on a slow link the backlog may only grow, and nobody was told that it is safe
		h.holdClients(m, h.abandon)
	case isClose:
		h.holdClients(m, h.stopForTarget)
	default:
		h.awaitLateTarget(m, target, "it is more than 16 MB behind")
	}
}

// awaitLateTarget waits for a target that cannot take over yet, or gives up. Each such failure doubles the next wait.
func (h *handover) awaitLateTarget(m *Machine, target *peer, whyNot string) {
	switch {
	case target.leaving: // if all nodes stop, the others would be gone before the end of the wait, and the lease with them (10.3)
		h.abort(m, targetStops)
	case m.overdue(h.began, doubled(targetCatchUpTimeout, m.node.lateTargets)):
		m.node.lateTargets++
		h.abort(m, "the target does not catch up: "+whyNot)
	default:
		h.phase = handoverCatchUp // new clients need not wait for the target
	}
}

// targetLag is how far the target is behind. Clients wait while it replays the rest, so a switchover that an operator
// requested, and can request again, also waits for its replay.
func (h *handover) targetLag(m *Machine, sender cluster.Sender) cluster.LSN {
	reached := sender.Flush
	if h.request != nil {
		reached = sender.Replay
	}
	return m.pg.Position.LSN - min(reached, m.pg.Position.LSN)
}

// recordLag restarts the wait for a target that is closer than ever. One that only keeps pace would never arrive.
func (h *handover) recordLag(lag cluster.LSN, now time.Duration) {
	switch {
	case h.lag == 0:
		h.lag = lag
	case lag < h.lag:
		h.lag, h.began = lag, now
	}
}

// holdClients has the gateways queue new clients, and calls stop when open transactions have had their time.
func (h *handover) holdClients(m *Machine, stop func(*Machine)) {
	if h.phase == handoverCatchUp {
		h.phase, h.held = handoverHold, m.now // the gateways learn of it through Machine.Service
		return
	}
	heldFor := m.now - h.held
	haveFinished := heldFor >= minClientHold && h.drained(m)
	if !haveFinished && heldFor < m.drainLimit(h.drain) {
		return
	}
	h.began = m.now
	h.undrained = m.gateways.Transactions > 0
	if h.undrained {
		m.logInfo(drainExpired)
	}
	stop(m)
}

// drained reports whether clients have finished. Without a shutdown, their WAL must have reached the standbys too: then
// priorities decide the election, and this node needs no rewind.
func (h *handover) drained(m *Machine) bool {
	if m.gateways.Transactions != 0 {
		return false
	}
	if !h.policy().abrupt {
		return true
	}
	lags := func(s cluster.Sender) bool { return s.Flush < m.pg.Position.LSN }
	return !m.pg.Committing && !slices.ContainsFunc(m.pg.Senders, lags)
}

// heldSince is when clients began to wait for the switchover that ends an epoch, or zero.
func (h *handover) heldSince(e cluster.Epoch) time.Duration {
	if h.phase != handoverElection || h.epoch != e {
		return 0
	}
	return h.held
}
