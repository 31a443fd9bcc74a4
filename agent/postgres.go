// SPDX-License-Identifier: Apache-2.0

package agent

// The machine never talks to Postgres itself. The shell polls the server and reports when it exits, and this file
// turns those reports into m.pg, the facts that all other jobs read. A poll takes time, so its result may be older than
// what a task has done meanwhile. Whether Postgres runs, and that it has become read-write, is therefore never taken
// back by a poll.

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// unresponsiveAfter is how long Postgres, or its disk, may not respond before the status reports that.
const unresponsiveAfter = 2 * time.Second

// postgresHistory is what this node remembers across runs of Postgres, until PID 1 exits.
type postgresHistory struct {
	ran                 bool             // Postgres has run since PID 1 started
	fenceTook           time.Duration    // the duration of the last TaskFence
	primaryEnd          cluster.Position // the furthest position that any other primary has reported
	lastPrimaryTimeline cluster.Timeline // the last one on which this node was the primary; zero: it was not
}

// mayWrite reports whether Postgres runs read-write here, or is about to.
func (m *Machine) mayWrite() bool {
	isReadWrite := m.pg.Running && m.pg.ReadWrite
	return isReadWrite || m.tasks.inForeground(TaskPromote) || m.tasks.inForeground(TaskStartPrimary)
}

// onObserved records the result of a poll of Postgres.
func (m *Machine) onObserved(f Facts) {
	if !m.pg.Running || m.tasks.inForeground(TaskKill) {
		return // the poll predates the exit of Postgres
	}
	n := &m.node
	// A time in which PID 1 itself did not run is no proof that Postgres hangs.
	m.discountPauses(&f)
	f.Running = true
	f.ReadWrite = f.ReadWrite || m.pg.ReadWrite
	// Without a WAL receiver, Postgres names the timeline of its last checkpoint, which may be an older one.
	if f.Position.LSN == m.pg.Position.LSN {
		f.Position.Timeline = max(f.Position.Timeline, m.pg.Position.Timeline)
	}
	m.pg = f

	if n.serving {
		m.onPrimaryObserved()
	}
	if f.Streaming || n.serving { // the data has proved usable
		n.exitReason = ""
		if n.copying() {
			n.copy = copyStreams
		}
	}
	// This position is only an estimate. The end stays unknown until a task has read it.
	hasNoUpstream := !f.ReadWrite && n.upstream.attached() == 0
	if hasNoUpstream && !n.end.known() {
		n.end.pos = f.Position
	}
}

// onPrimaryObserved passes a poll of the serving primary to the jobs that watch its commits and WAL senders.
func (m *Machine) onPrimaryObserved() {
	m.node.cancelled.update(m.pg, m.st.D.K, m.now)
	m.recordStreams()
	m.speed.rounds.observe(m.now, &m.pg)
	// Consumers of logical slots wait for certain standbys. If one of those has come or gone, the next round of
	// maintenance has to change that setting at once.
	if !slices.Equal(m.settings().Awaited, m.slots.awaited) {
		m.maintenance.startedAt = 0
	}
}

// onExited handles an unexpected exit of Postgres.
func (m *Machine) onExited(e Exited) {
	leaseHasLapsed := m.watchdog.deadline != 0 && m.now >= m.watchdog.deadline
	switch {
	case m.tasks.inForeground(TaskKill):
		e.Why = "" // the reason for the kill is known
	case leaseHasLapsed:
		m.loseLease("postgres has exited meanwhile")
		e.Why = ""
	default:
		m.log(true, "postgres exited", "", e.Why)
	}
	m.resetRunState()
	m.node.end.invalidate()
	m.node.recordExit(e)
	m.node.backoff(m.now)

	// During the shutdown of a handover, the result of that task decides what follows.
	if m.st == nil || !m.isPrimary() || m.handover.phase == handoverStopping {
		return
	}
	if m.handover.active() {
		m.handover.abort(m, "postgres exited")
	}
	m.node.retryAt = 0 // clients wait, so the primary does not back off
	if e.Shutdown > 0 {
		m.node.shutdownAt = m.now - e.Shutdown
	}
	m.killPostgres() // backends can outlive the postmaster (PROTOCOL 4.5.b)
}

// recordExit records why Postgres exited.
func (n *nodeState) recordExit(e Exited) {
	n.exitReason = e.Why
	n.refusedRecord = e.Refused
	n.oomKilled = e.OutOfMemory
}

// resetRunState forgets what belonged to the run of Postgres that has ended.
func (m *Machine) resetRunState() {
	n := &m.node
	m.pg = Facts{}
	m.slots.synced = nil
	m.image.expedite()      // the next run is compared with the image as soon as it may be
	n.runState = runState{} // the next run starts with its gate open
	n.serving = false
	n.deferredAttaches = nil
	n.upstream.park()
	n.end.retryUnreadable()
	n.ran = true
	n.promotedHere = false // the promotion may have to be repeated, so it is not proposed to the log
}

// slowStart reports whether the primary's Postgres has been starting for so long that another node should take over, if
// one can (PROTOCOL 5.1.b).
func (m *Machine) slowStart() bool {
	return m.tasks.inForeground(TaskStartPrimary) && m.overdue(m.tasks.foreground.began, cluster.StuckDeadline)
}

// unresponsiveReason returns why a running Postgres is unresponsive, if the cause is on this node, or else "". If that
// lasts on the primary, the raft leader replaces it (PROTOCOL 5.1.e).
func (f *Facts) unresponsiveReason() string {
	switch {
	case f.Hung >= unresponsiveAfter: // first, because it can be why Postgres does not answer
		return diskHangs(f.Hung)
	case f.Mute >= unresponsiveAfter:
		return "postgres is running but has not responded" + forSeconds(f.Mute) +
			": `pgquorum doctor` shows whether the machine is overloaded"
	case f.Shut >= unresponsiveAfter:
		return "no new connection has been accepted" + forSeconds(f.Shut) +
			": the postmaster was stopped by a signal or a debugger, or hangs"
	}
	return ""
}

func diskHangs(d time.Duration) string { return "the disk has not responded" + forSeconds(d) }

func forSeconds(d time.Duration) string { return fmt.Sprintf(" for %d s", int(d.Seconds())) }

// logUnresponsive logs when Postgres becomes unresponsive, and when it recovers.
func (m *Machine) logUnresponsive() {
	why := m.pg.unresponsiveReason()
	if stuck := why != ""; stuck != m.node.loggedUnresponsive {
		m.node.loggedUnresponsive = stuck
		m.log(stuck, "postgres is stuck", "", cmp.Or(why, "resolved"))
	}
}
