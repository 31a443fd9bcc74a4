// SPDX-License-Identifier: Apache-2.0

package agent

// A fixed timeout can turn a slow machine into a dead one, because every attempt is cut short just before it would
// succeed. This file has two remedies. A short task that has timed out gets twice as long next time (PROTOCOL 5.11).
// And the time after which the raft leader replaces a new primary that does not serve yet begins again whenever the
// failover makes headway (PROTOCOL 5.1.f).

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// maxDoublings bounds how often a timeout doubles.
const maxDoublings = 3

// doubled is a timeout after this many attempts have exceeded it.
func doubled(timeout time.Duration, exceeded int) time.Duration {
	return timeout << min(exceeded, maxDoublings)
}

// retried reports whether a task of this kind is short, and repeated when it fails.
func (k TaskKind) retried() bool {
	switch k {
	case TaskFence, TaskAdmit, TaskSetUpstream, TaskCheckAttach, TaskCloseGate, TaskOpenGate, TaskResume:
		return true
	default:
		return false
	}
}

// taskLimit is how long this attempt at a task may take.
func (m *Machine) taskLimit(t Task) time.Duration {
	if !t.Kind.retried() {
		return t.Limit
	}
	return doubled(t.Limit, m.tasks.timeouts[t.Kind]) + m.allowance()
}

// countTimeout counts a task that has used up its time. A success resets the count, and other failures change nothing.
func (m *Machine) countTimeout(t *runningTask, err error) {
	tolerance := t.Limit / 50 // the task's timer runs on another clock
	switch {
	case err == nil:
		delete(m.tasks.timeouts, t.Kind)
	case m.now-t.began >= t.Limit-tolerance:
		m.tasks.timeouts[t.Kind]++
	}
}

// stage ranks how far a node has come on the way to a serving primary in this epoch: it is the number of the last
// milestone that its status shows, or zero. A retry does not raise it.
func (m *Machine) stage(inc cluster.Incarnation, s *cluster.Status) int {
	if s.Epoch != m.epoch() {
		return 0
	}
	var milestones []bool
	switch {
	case inc == m.st.Primary():
		milestones = []bool{
			s.Role == cluster.RolePromoting,
			s.Task == string(TaskPromote),
			m.st.Phase == cluster.PhasePromoted,
			s.Task == string(TaskAdmit),
		}
	case m.st.InSets(inc): // a standby whose acknowledgement the primary may need
		follows := s.Role == cluster.RoleFollowing
		milestones = []bool{
			follows,
			follows && s.Streaming,
			follows && s.Position.Timeline == m.st.Epoch().Timeline,
		}
	}
	for i, reached := range slices.Backward(milestones) {
		if reached {
			return i + 1
		}
	}
	return 0
}

// headway is the furthest that a node has come in an epoch whose primary does not serve yet. Both fields only grow, and
// are bounded, so a failover cannot make headway for ever.
type headway struct {
	stage    int
	received cluster.LSN // no further than the elected position: later WAL may come without end
}

// recordHeadway takes a node's status. It returns whether that has reached a further stage since the last call, or
// fetched more of the WAL that it must have to confirm the promotion.
func (m *Machine) recordHeadway(inc cluster.Incarnation, s *cluster.Status) (advanced bool) {
	before, seen := m.leader.headways[inc]
	after := headway{stage: max(before.stage, m.stage(inc, s)), received: before.received}
	if s.Streaming && m.st.InSets(inc) {
		after.received = max(before.received, min(s.Position.LSN, m.st.Epoch().Elected.LSN))
	}
	if m.leader.headways == nil {
		m.leader.headways = map[cluster.Incarnation]headway{}
	}
	m.leader.headways[inc] = after
	return seen && after != before
}
