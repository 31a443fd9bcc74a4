// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// A gateway can keep its clients' sessions through a switchover, by moving them to the next primary. Logging in there
// takes time, so it prepares each session while the old primary still serves. This file decides how long the handover
// waits for that, and for the drain: the time in which open transactions may finish.

// How long a switchover waits for the gateways' preparation (PROTOCOL 10.1.h).
const (
	preparationIdle = 2 * time.Second // without progress
	maxPreparation  = time.Minute
)

// preparation is the gateways' progress in preparing their sessions for a switchover.
type preparation struct {
	announced bool          // the gateways are told the target
	left      int           // sessions that were not prepared at the last step
	gainedAt  time.Duration // when that number last fell
}

// awaitsGateways reports whether the gateways' preparation goes on, and is worth waiting for. It also records their
// progress, so it is called at each step.
func (h *handover) awaitsGateways(m *Machine) bool {
	p := &h.preparation
	if m.gateways.Unprepared < p.left {
		p.gainedAt = m.now
	}
	p.left = m.gateways.Unprepared
	target := m.peers.get(h.target)
	if !p.announced || p.left <= 0 || !m.present(target) || target.leaving {
		return false
	}
	drain := m.drainLimit(h.drain) // the target's readers finish their transactions too
	limit := max(maxPreparation, drain)
	if m.stop.begun {
		// The container is stopping, and most of its time is needed for the later steps.
		limit = m.opt.StopTimeout / 4
	}
	isAdvancing := m.now < p.gainedAt+max(preparationIdle, drain)
	return isAdvancing && m.now < h.began+limit
}

// drainLimit is how long open transactions may delay a planned change. A container's grace period does not wait for them.
func (m *Machine) drainLimit(requested time.Duration) time.Duration {
	drain := cmp.Or(requested, m.opt.Drain, maxClientHold)
	if m.stop.begun {
		return min(drain, max(maxClientHold, m.opt.StopTimeout/2))
	}
	return drain
}

// nextPrimary names the target of this node's switchover to the gateways, until it is elected.
func (h *handover) nextPrimary(m *Machine) cluster.NodeName {
	if h.ends(m.epoch()) && h.preparation.announced {
		return m.st.NameOf(h.target)
	}
	return ""
}

// recordPlannedStop tells the gateways where the run that has just stopped ends (PROTOCOL 16.13.b). After a kill, the files
// may lack commits that were only in memory, so their end proves nothing.
func (m *Machine) recordPlannedStop(epoch cluster.Epoch, r Result) {
	if r.Orderly {
		m.node.plannedStop = view.PlannedStop{Epoch: epoch, Run: int64(m.node.writableSince), End: r.Position}
	}
}
