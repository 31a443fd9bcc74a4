// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// maxDoublings bounds how often a timeout doubles.
const maxDoublings = 3

// doubled is a timeout after this many attempts have exceeded it (PROTOCOL 5.11).
func doubled(timeout time.Duration, exceeded int) time.Duration {
	return timeout << min(exceeded, maxDoublings)
}

// retried reports whether a task of this kind is short, and repeated when it fails. On a slow machine a fixed limit
// would fail every attempt.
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

// countTimeout records whether a task has used up its time. Other failures change nothing.
func (m *Machine) countTimeout(t *runningTask, err error) {
	switch {
	case err == nil:
		delete(m.tasks.timeouts, t.Kind)
	case m.now-t.began >= t.Limit-t.Limit/50: // its timer runs on another clock
		m.tasks.timeouts[t.Kind]++
	}
}

// stage ranks how far a node has come on the way to a serving primary in this epoch. A retry does not raise it.
func (m *Machine) stage(inc cluster.Incarnation, s *cluster.Status) int {
	primary, promoted := inc == m.st.Primary(), m.st.Phase == cluster.PhasePromoted
	var steps []bool
	switch {
	case s.Epoch != m.epoch():
	case primary:
		steps = []bool{s.Role == cluster.RolePromoting, s.Task == string(TaskPromote), promoted, s.Task == string(TaskAdmit)}
	case m.st.InSets(inc):
		follows := s.Role == cluster.RoleFollowing
		steps = []bool{follows, follows && s.Streaming, follows && s.Position.Timeline == m.st.Epoch().Timeline}
	}
	for i := len(steps); i > 0; i-- {
		if steps[i-1] {
			return i
		}
	}
	return 0
}

// headway is the furthest that a node has come in an epoch whose primary does not serve yet.
type headway struct {
	stage    int
	received cluster.LSN // no further than the elected position: later WAL may come without end
}

// advances reports whether a node has reached a further stage, or fetched more of the WAL that it must have to confirm
// the promotion (PROTOCOL 5.1.f).
func (m *Machine) advances(inc cluster.Incarnation, s *cluster.Status) bool {
	was, seen := m.leader.headways[inc]
	now := headway{max(was.stage, m.stage(inc, s)), was.received}
	if s.Streaming && m.st.InSets(inc) {
		now.received = max(was.received, min(s.Position.LSN, m.st.Epoch().Elected.LSN))
	}
	if m.leader.headways == nil {
		m.leader.headways = map[cluster.Incarnation]headway{}
	}
	m.leader.headways[inc] = now
	return seen && now != was
}
