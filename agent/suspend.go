// SPDX-License-Identifier: Apache-2.0

package agent

// When the primary's lease ends, the others may elect a new one, so no process of this Postgres may run any more. But
// the cause is often a short stall of the network or the machine, and a kill would then cost all sessions and a
// failover. So Postgres is only suspended, with SIGSTOP, just before the lease ends. It continues if a majority grants
// a new lease for the same epoch, and is killed if that epoch has ended, or after cluster.SuspendLimit (PROTOCOL 4.5).
//
// A separate process, the watchdog, has the deadline too, and suspends Postgres even if PID 1 hangs. It continues
// Postgres when it is given a deadline in the future.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// suspension is the state of a Postgres that has outlived its lease.
type suspension struct {
	suspendedAt time.Duration // when this node noticed the lapse; zero: Postgres is not suspended
	superseded  bool          // a voter has promised a newer epoch, so this one is over
}

// suspended reports whether Postgres is stopped because the lease has lapsed.
func (m *Machine) suspended() bool { return m.node.suspendedAt != 0 }

// noticeLapse suspends Postgres when the deadline has passed. It runs before each event too: the watchdog has stopped
// Postgres by then, even if that event brings the next lease.
func (m *Machine) noticeLapse() {
	hasLapsed := m.watchdog.deadline != 0 && m.now >= m.watchdog.deadline
	if !hasLapsed || m.suspended() {
		return
	}
	if !m.mayWrite() || m.tasks.inForeground(TaskKill) {
		return
	}
	m.node.suspendedAt = m.now
	m.emit(Deadline{At: m.watchdog.deadline}) // it has passed, so PID 1 does not wait for the watchdog
	m.log(true, "postgres is suspended", "",
		"no majority of voters has renewed the lease in time: sessions wait until one does")
	m.status.expedite()
}

// endSuspension lets a suspended Postgres go on under a new lease of its epoch, or kills it, or else keeps waiting.
func (m *Machine) endSuspension() {
	if m.tasks.inForeground(TaskKill) {
		return
	}
	mayContinue := m.mayServe() && m.mayWrite() && !m.node.superseded
	// If all nodes are stopping, nobody is left to grant a lease.
	waitsInVain := m.stop.begun && !m.voterRemains() && !m.leaseValid()
	switch {
	case !mayContinue || waitsInVain:
		m.killSuspended()
	case m.leaseValid():
		m.continueSuspended()
	case m.now >= m.node.suspendedAt+cluster.SuspendLimit:
		m.killSuspended()
	}
}

func (m *Machine) continueSuspended() {
	// This counts from the deadline, because a PID 1 that was frozen too has noticed the lapse only now.
	took := (m.now - m.watchdog.deadline).Round(10 * time.Millisecond)
	m.logInfo("the lease is renewed, and postgres goes on after " + took.String())
	m.excuse(m.node.suspendedAt) // that time must not count as a hang
	m.node.suspension = suspension{}
	m.armWatchdog()
	m.status.expedite()
}

func (m *Machine) killSuspended() {
	m.loseLease("killing postgres")
	m.killPostgres()
}

// onRefuse handles a voter's refusal of the lease. One that has promised a newer epoch has applied its election, which
// cannot be undone.
func (m *Machine) onRefuse(r cluster.Refuse) {
	if m.suspended() && r.Epoch == m.epoch() && r.Promise > m.epoch() {
		m.node.superseded = true
	}
}
