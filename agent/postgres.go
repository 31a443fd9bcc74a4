// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// unresponsiveAfter is how long Postgres, or its disk, may not respond before the status reports that.
const unresponsiveAfter = 2 * time.Second

// postgresHistory is what this node remembers across runs of Postgres.
type postgresHistory struct {
	ran                 bool             // Postgres has run since PID 1 started
	fenceTook           time.Duration    // the duration of the last fence
	primaryEnd          cluster.Position // the furthest position that any primary has reported
	lastPrimaryTimeline cluster.Timeline // the last one on which this node was the primary
}

// mayWrite reports whether Postgres runs read-write here, or is about to.
func (m *Machine) mayWrite() bool {
	return (m.pg.Running && m.pg.ReadWrite) || m.tasks.inForeground(TaskPromote) || m.tasks.inForeground(TaskStartPrimary)
}

// onObserved records the result of a poll of Postgres.
func (m *Machine) onObserved(f Facts) {
	if !m.pg.Running || (m.tasks.foreground != nil && m.tasks.inForeground(TaskKill)) {
		return // the poll predates the exit of Postgres
	}
	m.discountPauses(&f)
	f.Running = true
	f.ReadWrite = f.ReadWrite || m.pg.ReadWrite
	if was := m.pg.Position; was.LSN == f.Position.LSN { // without a WAL receiver, Postgres names the timeline of its last checkpoint
		f.Position.Timeline = max(f.Position.Timeline, was.Timeline)
	}
	m.pg = f
	if m.node.serving {
		m.node.cancelled.update(f, m.st.D.K, m.now)
		m.recordStreams()
		m.node.rounds.observe(m.now, &m.pg)
		if !slices.Equal(m.settings().Awaited, m.slots.awaited) {
			m.maintenance.startedAt = 0 // a standby has come or gone: consumers wait for the change
		}
	}
	if f.Streaming || m.node.serving {
		m.node.exitReason = ""
		if m.node.copying() {
			m.node.copy = copyStreams
		}
	}
	if !m.pg.ReadWrite && m.node.upstream.attached() == 0 && !m.node.end.known() {
		m.node.end.pos = f.Position
	}
}

// onExited handles an unexpected exit of Postgres.
func (m *Machine) onExited(e Exited) {
	switch {
	case m.tasks.inForeground(TaskKill):
		e.Why = "" // the reason for the kill is known
	case m.watchdog.deadline != 0 && m.now >= m.watchdog.deadline:
		m.loseLease("postgres has exited meanwhile")
		e.Why = ""
	default:
		m.log(true, "postgres exited", "", e.Why)
	}
	m.resetRunState()
	m.node.end.invalidate()
	m.node.recordExit(e)
	m.node.backoff(m.now)
	if m.st != nil && m.isPrimary() && m.handover.phase != handoverStopping {
		if m.handover.active() {
			m.handover.abort(m, "postgres exited")
		}
		m.node.retryAt = 0
		if e.Shutdown > 0 {
			m.node.shutdownAt = m.now - e.Shutdown
		}
		m.killPostgres() // backends can outlive the postmaster (PROTOCOL 4.5.b)
	}
}

// recordExit records why Postgres exited.
func (n *nodeState) recordExit(e Exited) {
	n.exitReason, n.refusedRecord, n.oomKilled = e.Why, e.Refused, e.OutOfMemory
}

// resetRunState forgets what belonged to the run of Postgres that has ended.
func (m *Machine) resetRunState() {
	m.pg, m.slots.synced = Facts{}, nil
	m.node.runState = runState{} // the next one starts with its gate open
	m.node.serving, m.node.deferredAttaches = false, nil
	m.node.upstream.park()
	m.node.end.retryUnreadable()
	m.node.ran = true
	m.node.promotedHere = false // the promotion may have to be repeated, so it is not proposed to the log
	m.image.next = 0
}

// slowStart reports whether the primary's Postgres has been starting for so long that another node should take over, if
// one can (PROTOCOL 5.1.b).
func (m *Machine) slowStart() bool {
	return m.tasks.inForeground(TaskStartPrimary) && m.overdue(m.tasks.foreground.began, cluster.StuckDeadline)
}

// unresponsiveReason returns why a running Postgres is unresponsive, if the cause is on this node (PROTOCOL 5.1.e), or
// "".
func (f *Facts) unresponsiveReason() string {
	seconds := func(d time.Duration) string { return fmt.Sprintf(" for %d s", int(d.Seconds())) }
	switch {
	case f.Mute >= unresponsiveAfter:
		return "postgres is running but has not responded" + seconds(f.Mute) + ": `pgquorum doctor` shows whether the machine is overloaded"
	case f.Hung >= unresponsiveAfter:
		return "the disk has not responded" + seconds(f.Hung)
	case f.Shut >= unresponsiveAfter:
		return "no new connection has been accepted" + seconds(f.Shut) + ": the postmaster was stopped by a signal or a debugger, or hangs"
	}
	return ""
}

// logUnresponsive logs when Postgres becomes unresponsive, and when it recovers.
func (m *Machine) logUnresponsive() {
	why := m.pg.unresponsiveReason()
	if stuck := why != ""; stuck != m.node.loggedUnresponsive {
		m.node.loggedUnresponsive = stuck
		m.log(stuck, "postgres is stuck", "", cmp.Or(why, "resolved"))
	}
}
