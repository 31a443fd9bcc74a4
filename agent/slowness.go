// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A fence is a sample of a failover's work: it waits for one process to exit, and for one query. The kernel favours a
// process that mostly sleeps, so PID 1 can be on time while these take seconds (PROTOCOL 5.13).
const (
	minSlowness = time.Second // a quicker fence shows nothing
	maxSlowness = 8 * time.Second

	// Multiples of the slowness.
	slowPromotion = 20 // what a new primary may take to serve
	slowLogin     = 4
	slownessLasts = 40 // if the outage does
)

// slownessState is how slow Postgres has proved to be in the present outage.
type slownessState struct {
	fenceBegan time.Duration // the first of the attempts since the last success; zero: none
	took       time.Duration // zero: it is not slow
	measuredAt time.Duration
}

// measureFence is called when an attempt at a fence ends.
func (m *Machine) measureFence(began time.Duration, succeeded bool) {
	s := &m.slow
	if s.fenceBegan < m.epochAt {
		s.fenceBegan = began
	}
	if !succeeded {
		return
	}
	if took := m.now - s.fenceBegan; m.lacksPrimary() && took >= minSlowness {
		s.took, s.measuredAt = min(took, maxSlowness), m.now
	}
	s.fenceBegan = 0
}

// expireSlowness is called at the end of a step.
func (m *Machine) expireSlowness() {
	if s := &m.slow; s.took != 0 && ((!m.lacksPrimary() && !m.yields()) || m.now > s.measuredAt+slownessLasts*s.took) {
		s.took = 0
	}
}

// lacksPrimary reports whether there is an outage, as far as this node can tell. A standby may fence before the election.
func (m *Machine) lacksPrimary() bool {
	p := m.peers.get(m.st.Primary())
	return m.timeline.doing != "" || (p != nil && !p.linked())
}

// allowance is what this node adds to the timeouts of its own work.
func (m *Machine) allowance() time.Duration { return max(m.doubt(), min(2*m.slow.took, maxDoubt)) }

// slowNodeNeedsTime reports whether a node that the new primary may depend on is too slow to have finished by now.
func (m *Machine) slowNodeNeedsTime(peers []cluster.PeerView) bool {
	return slices.ContainsFunc(peers, func(q cluster.PeerView) bool {
		return q.Linked && q.Status != nil && m.st.InSets(q.Inc) &&
			m.watched(m.epochAt) < slowPromotion*min(time.Duration(q.Status.SlowMS)*time.Millisecond, maxSlowness)
	})
}
