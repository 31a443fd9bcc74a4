// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// suspended reports whether Postgres is stopped because the lease has lapsed (PROTOCOL 4.5.a).
func (m *Machine) suspended() bool { return m.node.suspendedAt != 0 }

// noticeLapse suspends Postgres when the deadline has passed. It runs before each event too: the watchdog has stopped
// Postgres by then, even if that event brings the next lease.
func (m *Machine) noticeLapse() {
	if m.watchdog.deadline == 0 || m.now < m.watchdog.deadline || m.suspended() || !m.mayWrite() || m.tasks.inForeground(TaskKill) {
		return
	}
	m.node.suspendedAt = m.now
	m.emit(Deadline{At: m.watchdog.deadline}) // it has passed, so PID 1 does not wait for the watchdog
	m.log(true, "postgres is suspended", "", "no majority of voters has renewed the lease in time: sessions wait until one does")
	m.status.expedite()
}

// endSuspension lets a suspended Postgres go on under a new lease of its epoch, or kills it (PROTOCOL 4.5.d).
func (m *Machine) endSuspension() {
	switch {
	case m.tasks.inForeground(TaskKill):
	case !m.mayServe() || !m.mayWrite() || m.node.superseded || (m.stop.begun && !m.voterRemains() && !m.leaseValid()):
		m.killSuspended()
	case m.leaseValid():
		// From the deadline, because a PID 1 that was frozen too has noticed it only now.
		m.logInfo("the lease is renewed, and postgres goes on after " + (m.now - m.watchdog.deadline).Round(10*time.Millisecond).String())
		m.excuse(m.node.suspendedAt)
		m.node.suspension = suspension{}
		m.armWatchdog()
		m.status.expedite()
	case m.now >= m.node.suspendedAt+cluster.SuspendLimit:
		m.killSuspended()
	}
}

func (m *Machine) killSuspended() {
	m.loseLease("killing postgres")
	m.killPostgres()
}

// onRefuse handles a voter's refusal. One that has promised a newer epoch has applied its election, which cannot be
// undone.
func (m *Machine) onRefuse(r cluster.Refuse) {
	if m.suspended() && r.Epoch == m.epoch() && r.Promise > m.epoch() {
		m.node.superseded = true
	}
}

// suspension is the state of a Postgres that has outlived its lease.
type suspension struct {
	suspendedAt time.Duration // zero: it is not suspended
	superseded  bool          // a voter knows a newer epoch
}
