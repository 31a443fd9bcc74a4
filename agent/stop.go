// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stopState is the planned stop of this node (PROTOCOL 10.3). It cannot be cancelled.
type stopState struct {
	guard  stopGuardState // the wait for the other nodes, before the stop begins
	begun  bool
	at     time.Duration // when it began; later, if its switchover has needed more time
	forced bool          // a second signal has come
	exited bool
}

const (
	standbyWait           = 200 * time.Millisecond // how long a standby that stops stays up for the others (10.3)
	standbyWaitForPrimary = 3 * time.Second        // the same if the primary stops as well (10.3)
)

// ShutdownLimit is how long Postgres may take to shut down, unless a planned stop has more time left, or the shutdown
// still advances. Then it is killed.
const ShutdownLimit = 8 * time.Second

const (
	shutdownIdle = 2 * time.Second  // a shutdown that has not advanced for this long is stuck
	maxShutdown  = 10 * time.Minute // for one that advances; the container's grace period usually ends first
)

// whileAdvancing lets a shutdown go on for as long as it advances: a kill would only add crash recovery.
func (m *Machine) whileAdvancing(t Task) Task {
	t.Idle, t.Longest = shutdownIdle+m.doubt(), max(maxShutdown, t.Shutdown)
	t.Limit = max(t.Limit, t.Patience+t.Longest+2*time.Second)
	return t
}

// onStopRequested begins a planned stop. A second signal skips the wait and the switchover.
func (m *Machine) onStopRequested() {
	if m.st == nil {
		m.exit(0)
		return
	}
	if m.stop.begun || m.stop.guard.on {
		m.stop.forced = true
	}
	if !m.stop.begun && (m.stop.forced || m.stopGuardStep()) {
		m.beginStop()
	}
}

// beginStop begins a planned stop after the wait for other nodes.
func (m *Machine) beginStop() {
	m.stop.guard.on = false
	m.stop.begun, m.stop.at = true, m.now
	primary := m.isPrimary()
	for _, p := range m.peers {
		m.send(p.inc, cluster.Envelope{Leaving: &cluster.Leaving{Primary: primary}})
	}
	m.status.expedite()
	if m.isRaftLeader() {
		for _, p := range m.peers {
			if p.linked() && !p.leaving && m.st.IsVoter(p.inc) {
				m.emit(Transfer{To: p.inc})
				break
			}
		}
	}
	if primary && m.node.serving && !m.handover.active() && !m.stop.forced && !m.st.Paused {
		if t, _ := m.chooseTarget(""); t != 0 {
			m.handover.begin(m, handoverOrder{kind: handoverForStop, target: t})
		}
	}
}

// stopStep takes the next step of a planned stop. It reports whether the node may do nothing else.
func (m *Machine) stopStep() bool {
	h := &m.handover
	if m.stop.exited {
		return true
	}
	if h.active() && h.phase != handoverCheckpoint { // these phases end by themselves when they do not advance
		m.extendStop()
	}
	if m.awaitsDemotedPrimary() {
		m.extendStop()
		return true
	}
	late := m.stop.forced || m.now > m.stop.at+m.opt.StopTimeout
	switch {
	case m.tasks.inForeground(TaskStop) && m.tasks.foreground.Patience > 0 && late:
		m.tasks.foreground.Patience = 0
		m.emit(Cancel{ID: m.tasks.foreground.ID}) // this ends the smart shutdown, and the task continues with a fast one
		return true
	case m.shutdownCutShort():
		m.killPostgres()
		return true
	case m.tasks.inForeground(TaskStop) || m.tasks.inForeground(TaskKill):
		return true
	case late:
	case h.active():
		return false
	case h.phase == handoverElection || (m.electing() && m.node.killed): // it waits until another node is elected
		if m.voterRemains() && (m.electing() || m.epoch() <= h.epoch || m.isPrimary()) {
			return false
		}
	case !m.isPrimary() && (m.now < m.stop.at+m.standbyLinger() || m.awaitsReaders()):
		return false
	}
	if m.tasks.foreground != nil && !late {
		return true
	}
	if m.postgresMayRun() {
		m.endPostgres(late)
		return true
	}
	if d := m.node.down; d != nil && !d.Killed && m.voterRemains() && !m.stop.forced && m.now < m.stop.at+m.opt.StopTimeout+time.Second {
		return true // the others are told first, and need not wait for the end of the lease
	}
	m.exit(0)
	return true
}

// awaitsDemotedPrimary reports whether this node stays for the lease that the last primary's shutdown needs (PROTOCOL 23.12).
func (m *Machine) awaitsDemotedPrimary() bool {
	p := m.peers.get(m.st.Primary())
	return m.st.Demoted != nil && !m.stop.forced && p != nil && p.linked()
}

// postgresMayRun also counts a start in progress, and a switchover's shutdown, whose backends can outlive the postmaster.
func (m *Machine) postgresMayRun() bool {
	return m.pg.Running || m.tasks.inForeground(TaskStartStandby) || m.tasks.inForeground(TaskStartPrimary) || m.tasks.inForeground(TaskSwitchover)
}

// endPostgres shuts Postgres down, or kills it if time is up and something else is still under way.
func (m *Machine) endPostgres(late bool) {
	if !late || (m.tasks.foreground == nil && !m.handover.active()) {
		m.runTask(m.shutdownTask(late))
		return
	}
	if m.handover.active() {
		m.handover.failOver(m, "it had to stop before the switchover was complete")
	}
	m.killPostgres()
}

// extendStop keeps a planned stop from cutting short a switchover that advances (PROTOCOL 10.2). If the container's grace
// period ends first, that is no worse than a kill by this node.
func (m *Machine) extendStop() {
	if m.stop.begun {
		m.stop.at = max(m.stop.at, m.now+shutdownIdle+m.doubt()-m.opt.StopTimeout)
	}
}

// shutdownCutShort reports whether a second signal ends a shutdown that had more time than usual.
func (m *Machine) shutdownCutShort() bool {
	return m.tasks.inForeground(TaskStop) && m.tasks.foreground.Longest > 0 && m.stop.forced && m.now > m.tasks.foreground.began+ShutdownLimit
}

// shutdownTask is the task that stops Postgres at the end of a planned stop (PROTOCOL 10.3.a). It may take the time
// that is left, except for the last second. With PGQUORUM_STOP_MODE=smart that time is for the sessions, to end by
// themselves.
func (m *Machine) shutdownTask(late bool) Task {
	t := Task{Kind: TaskStop, Limit: ShutdownLimit + 2*time.Second}
	awaited := m.isPrimary() && !m.st.Paused && m.voterRemains() // the others wait to take over
	switch left := m.stop.at + m.opt.StopTimeout - m.now - time.Second; {
	case late:
	case m.opt.StopSmart && left > 0:
		t.Patience = left
		t.Limit += left
	case left > ShutdownLimit && !awaited:
		t.Shutdown = left
		t.Limit += left - ShutdownLimit
	}
	if awaited || m.stop.forced {
		return t
	}
	return m.whileAdvancing(t)
}

// voterRemains reports whether a linked voter does not stop. Without one there will be no election (PROTOCOL 10.3).
func (m *Machine) voterRemains() bool {
	return slices.ContainsFunc(m.peers, func(p *peer) bool { return p.linked() && !p.leaving && m.st.IsVoter(p.inc) })
}

// standbyLinger is how long a standby that stops stays up for others that stop too (PROTOCOL 10.3).
func (m *Machine) standbyLinger() time.Duration {
	for _, p := range m.peers {
		if p.linked() && p.leaving && (p.leftAsPrimary || p.inc == m.st.Primary()) {
			return standbyWaitForPrimary
		}
	}
	return standbyWait
}

func (m *Machine) exit(code int) {
	if !m.stop.exited {
		m.stop.exited = true
		m.emit(Exit{Code: code})
	}
}

// onStopped records that Postgres has shut down, and what it has left in the data directory.
func (m *Machine) onStopped(r Result) {
	m.resetRunState()
	m.recordDataDir(r)
}
