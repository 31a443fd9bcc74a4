// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How long a switchover waits for the gateways' preparation (PROTOCOL 10.1.h).
const (
	preparationIdle = 2 * time.Second // without progress
	maxPreparation  = time.Minute
)

// preparation is the gateways' progress in preparing their sessions for a switchover.
type preparation struct {
	announced bool
	left      int // sessions, at the last step
	gainedAt  time.Duration
}

// awaitsGateways reports whether the gateways' preparation goes on, and is worth waiting for.
func (h *handover) awaitsGateways(m *Machine) bool {
	p := &h.preparation
	if m.gateways.Unprepared < p.left {
		p.gainedAt = m.now
	}
	p.left = m.gateways.Unprepared
	drain, target := m.drainLimit(h.drain), m.peers.get(h.target) // the target's readers finish their transactions too
	limit := max(maxPreparation, drain)
	if m.stop.begun {
		limit = m.opt.StopTimeout / 4
	}
	return p.announced && p.left > 0 && m.present(target) && !target.leaving && m.now < min(p.gainedAt+max(preparationIdle, drain), h.began+limit)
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
