// SPDX-License-Identifier: Apache-2.0

package agent

// On an overloaded machine a failover can take many times longer than usual. Fixed timeouts would then replace one
// candidate after the other, and none would ever serve. A node cannot tell this from its own delays: the kernel favours
// a process that mostly sleeps, so PID 1 can be on time while Postgres takes seconds.
//
// So it times its fence, the task that disconnects a standby from the old primary. That is a sample of a failover's
// work, because it waits for one process to exit, and for one query. If it was slow, the timeouts of this outage grow
// in proportion (PROTOCOL 5.13).

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	minSlowness = time.Second     // a quicker fence shows nothing
	maxSlowness = 8 * time.Second // a slower one counts as this
)

// Multiples of the time that a slow fence took.
const (
	slowPromotion = 20 // what a new primary may take to serve
	slowLogin     = 4  // what the login of a WAL receiver or a client may take
	slownessLasts = 40 // when the measurement expires, even if the outage goes on
)

// slownessState is how slow Postgres has proved to be in the present outage.
type slownessState struct {
	fenceBegan time.Duration // the first of the attempts since the last success; zero: none
	took       time.Duration // from minSlowness to maxSlowness; zero: it is not slow
	measuredAt time.Duration
}

// measureFence is called when an attempt at a fence ends. A slow fence may time out, so its attempts count together.
func (m *Machine) measureFence(began time.Duration, succeeded bool) {
	s := &m.slow
	isFirstAttempt := s.fenceBegan < m.epochAt // those of earlier epochs do not count
	if isFirstAttempt {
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

// expireSlowness returns to the usual timeouts once the new primary's first clients have had their time, or the
// measurement is too old. It is called at the end of a step.
func (m *Machine) expireSlowness() {
	s := &m.slow
	if s.took == 0 {
		return
	}
	outageIsOver := !m.lacksPrimary() && !m.yields()
	if outageIsOver || m.now > s.measuredAt+slownessLasts*s.took {
		s.took = 0
	}
}

// lacksPrimary reports whether there is an outage, as far as this node can tell. A lost link to the primary counts,
// because a standby may fence before the election opens.
func (m *Machine) lacksPrimary() bool {
	p := m.peers.get(m.st.Primary())
	// timeline.doing names the present step of an outage, and is empty while a primary serves.
	return m.timeline.doing != "" || (p != nil && !p.linked())
}

// allowance is what this node adds to the timeouts of its own work, because PID 1 has stalled or Postgres is slow.
func (m *Machine) allowance() time.Duration { return max(m.doubt(), min(2*m.slow.took, maxDoubt)) }

// slowNodeNeedsTime reports whether a node that the new primary may depend on is too slow to have finished by now. The
// raft leader then does not replace that primary yet.
func (m *Machine) slowNodeNeedsTime(peers []cluster.PeerView) bool {
	return slices.ContainsFunc(peers, func(q cluster.PeerView) bool {
		if !q.Linked || q.Status == nil || !m.st.InSets(q.Inc) {
			return false
		}
		fenceTook := min(time.Duration(q.Status.SlowMS)*time.Millisecond, maxSlowness)
		return m.watched(m.epochAt) < slowPromotion*fenceTook
	})
}
