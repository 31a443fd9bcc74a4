// SPDX-License-Identifier: Apache-2.0

package agent

// A planned stop follows SIGTERM or SIGINT, or the end of the cluster. It should cost clients as little as possible,
// and be over before the container's grace period is (PROTOCOL 10.2, 10.3). Its steps are:
//
//  1. With PGQUORUM_STOP_GUARD, the node waits until the others are healthy (stopguard.go).
//  2. It tells its peers that it is leaving, and passes the raft leadership on. A primary begins a switchover.
//  3. It stays for as long as others need it: a former primary until the election has ended, and a standby for a
//     moment, because the primary may be stopping too. In a pair, either stays until commits need it no more
//     (stop_pair.go).
//  4. It shuts Postgres down, and PID 1 exits. If the primary is still stopping, PID 1 first outlasts that.
//
// After PGQUORUM_STOP_TIMEOUT or a second signal the stop is late, and goes straight to the last step.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stopState is the planned stop of this node. It cannot be cancelled.
type stopState struct {
	guard  stopGuardState // the wait for the other nodes, before the stop begins
	pair   pairStop       // the waits in a pair of data nodes, after it has begun
	begun  bool           // the peers have been told
	at     time.Duration  // from when PGQUORUM_STOP_TIMEOUT counts: the beginning, unless extendStop has moved it
	forced bool           // a second signal has come
	exited bool           // Exit has been emitted, which happens once
}

// How long a standby that stops stays up for the others. If all containers are stopped at once, the primary still needs
// a majority for its lease while it shuts down.
const (
	standbyWait           = 200 * time.Millisecond // in which it hears whether the primary stops too
	standbyWaitForPrimary = 3 * time.Second        // if so
)

// ShutdownLimit is how long Postgres may take to shut down, unless a planned stop has more time left, or the shutdown
// still advances. Then it is killed.
const ShutdownLimit = 8 * time.Second

// A shutdown advances while processes of Postgres exit, or write the checkpoint.
const (
	shutdownIdle = 2 * time.Second  // a shutdown that has not advanced for this long is stuck
	maxShutdown  = 10 * time.Minute // for one that advances; the container's grace period usually ends first
)

// whileAdvancing lets a shutdown go on for as long as it advances: a kill would only add crash recovery.
func (m *Machine) whileAdvancing(t Task) Task {
	t.Idle = shutdownIdle + m.doubt()
	t.Longest = max(maxShutdown, t.Shutdown)
	t.Limit = max(t.Limit, t.Patience+t.Longest+2*time.Second)
	return t
}

// onStopRequested handles SIGTERM or SIGINT. A second signal skips the waits and the switchover.
func (m *Machine) onStopRequested() {
	if m.st == nil { // it is in no cluster yet, and runs no Postgres
		m.exit(0)
		return
	}
	if m.stop.begun || m.stop.guard.on {
		m.stop.forced = true
	}
	if m.stop.begun {
		return
	}
	// stopGuardStep reports whether the wait of step 1 is over.
	if m.stop.forced || m.stopGuardStep() {
		m.beginStop()
	}
}

// beginStopIfDue begins a stop that no signal has just asked for: the cluster has ended, by a demotion or a departure,
// or the wait for the other nodes is over.
func (m *Machine) beginStopIfDue() {
	clusterHasEnded := m.st.Demoted != nil && !m.stop.begun
	if clusterHasEnded || (m.stop.guard.on && m.stopGuardStep()) {
		m.beginStop()
	}
}

// beginStop announces the stop, and passes this node's roles on.
func (m *Machine) beginStop() {
	m.stop.guard.on = false
	m.stop.begun = true
	m.stop.at = m.now
	for _, p := range m.peers {
		m.send(p.inc, cluster.Envelope{Leaving: &cluster.Leaving{Primary: m.isPrimary()}})
	}
	m.status.expedite()
	m.cancelBackground(TaskCheckImage) // it logs in to every database, and a shutdown waits for each login
	if i := slices.IndexFunc(m.peers, m.isRemainingVoter); i >= 0 && m.isRaftLeader() {
		m.emit(Transfer{To: m.peers[i].inc})
	}
	m.switchOverForStop()
}

// switchOverForStop begins the switchover of a primary that stops, unless it has no target, or waits for one.
func (m *Machine) switchOverForStop() {
	isServing := m.isPrimary() && m.node.serving
	maySwitchOver := !m.handover.active() && !m.stop.forced && !m.st.Paused
	if !isServing || !maySwitchOver {
		m.stop.pair.awaitsSuccessor = false
		return
	}
	target, _ := m.chooseTarget("")
	if m.stop.pair.putsSwitchoverOff(&m.core, target, m.stop.at) {
		return
	}
	if target != 0 {
		m.handover.begin(m, handoverOrder{kind: handoverForStop, target: target})
	}
}

// stopStep takes the next step of a planned stop. It reports whether the node may do nothing else. Otherwise the node
// goes on with its switchover, or takes part in the cluster as usual.
func (m *Machine) stopStep() (exclusive bool) {
	if m.stop.exited {
		return true
	}
	if m.stop.pair.awaitsSuccessor {
		m.switchOverForStop()
	}
	// The phases of a switchover end by themselves when they do not advance. Only its checkpoint extends the stop by
	// its reports of progress instead.
	if m.handover.active() && m.handover.phase != handoverCheckpoint {
		m.extendStop()
	}
	if m.awaitsDemotedPrimary() {
		m.extendStop()
		return true
	}
	late := m.stop.forced || m.now > m.stop.at+m.opt.StopTimeout
	if m.tasks.inForeground(TaskStop) || m.tasks.inForeground(TaskKill) {
		m.hastenShutdown(late)
		return true
	}
	if !late && m.staysForOthers() {
		return false
	}
	m.stop.pair.isOver = true
	switch {
	case m.tasks.inForeground(TaskClone) && !m.postgresMayRun() && !m.primaryStillStops(): // it may take hours, and begins again
		m.exit(0)
	case m.tasks.foreground != nil && !late: // that task may end first
	case m.postgresMayRun():
		m.endPostgres(late)
	case m.owesResignation(), m.primaryStillStops():
	default:
		m.exit(0)
	}
	return true
}

// hastenShutdown makes a shutdown that is under way end sooner, if it has used up its time.
func (m *Machine) hastenShutdown(late bool) {
	if !m.tasks.inForeground(TaskStop) {
		return
	}
	t := m.tasks.foreground
	isSmart := t.Patience > 0
	outlastsLimit := t.Longest > 0 && m.now > t.began+ShutdownLimit // it may, while it advances
	switch {
	case isSmart && late:
		t.Patience = 0
		m.emit(Cancel{ID: t.ID}) // this ends the smart shutdown, and the task continues with a fast one
	case outlastsLimit && m.stop.forced:
		m.killPostgres()
	}
}

// staysForOthers reports whether clients or other nodes would lose something if this node stopped now.
func (m *Machine) staysForOthers() bool {
	h := &m.handover
	pair := &m.stop.pair
	if h.active() || pair.awaitsSuccessor || pair.awaitsDrop(&m.core, m.leaderView()) {
		return true
	}
	// killed is set once this node's Postgres was killed, or stopped by a handover.
	hasResigned := h.phase == handoverElection || (m.electing() && m.node.killed)
	if hasResigned { // the election may need its vote and its position
		successorIsElected := !m.electing() && m.epoch() > h.epoch && !m.isPrimary()
		return !successorIsElected && m.voterRemains()
	}
	if m.isPrimary() {
		return false
	}
	return m.now < m.stop.at+m.standbyLinger() || m.awaitsReaders()
}

// owesResignation reports whether this primary has yet to tell the others that it has stepped down. That is worth a
// second beyond the timeout, because they then need not wait for the end of its lease.
func (m *Machine) owesResignation() bool {
	isSteppingDown := m.node.down != nil && !m.node.down.Killed
	hasTime := !m.stop.forced && m.now < m.stop.at+m.opt.StopTimeout+time.Second
	return isSteppingDown && hasTime && m.voterRemains()
}

// primaryStillStops reports whether another node is the primary, and has yet to finish its own stop. Without this node's
// grants its lease could end first, and its shutdown would become a crash (PROTOCOL 10.3.b).
func (m *Machine) primaryStillStops() bool {
	p := m.peers.get(m.st.Primary())
	needsGrants := m.present(p) && p.leaving && !m.electing()
	return needsGrants && m.st.IsVoter(m.opt.Self) && !m.stop.forced
}

// awaitsDemotedPrimary reports whether the cluster has ended, and its last primary is still there. Its shutdown needs
// the lease, so the other nodes stay and grant that (PROTOCOL 23.12).
func (m *Machine) awaitsDemotedPrimary() bool {
	if m.st.Demoted == nil || m.stop.forced {
		return false
	}
	p := m.peers.get(m.st.Primary())
	return p != nil && p.linked()
}

// postgresMayRun reports whether any process of Postgres may exist. That includes a start in progress, and a
// switchover's shutdown, whose backends can outlive the postmaster.
func (m *Machine) postgresMayRun() bool {
	isStarting := m.tasks.inForeground(TaskStartStandby) || m.tasks.inForeground(TaskStartPrimary)
	return m.pg.Running || isStarting || m.tasks.inForeground(TaskSwitchover)
}

// endPostgres shuts Postgres down, or kills it if time is up and something else is still under way.
func (m *Machine) endPostgres(late bool) {
	busy := m.tasks.foreground != nil || m.handover.active()
	if !late || !busy {
		m.runTask(m.shutdownTask(late))
		return
	}
	if m.handover.active() {
		m.handover.failOver(m, "it had to stop before the switchover was complete")
	}
	m.killPostgres()
}

// extendStop moves the deadline of a planned stop to at least shutdownIdle from now, so that it does not cut short a
// switchover that advances (PROTOCOL 10.2). If the container's grace period ends first, that is no worse than a kill by
// this node.
func (m *Machine) extendStop() {
	if m.stop.begun {
		deadline := m.now + shutdownIdle + m.doubt()
		m.stop.at = max(m.stop.at, deadline-m.opt.StopTimeout)
	}
}

// shutdownTask is the task that stops Postgres at the end of a planned stop (PROTOCOL 10.3.a). It may take the time
// that is left, except for the last second. With PGQUORUM_STOP_MODE=smart that time is for the sessions, to end by
// themselves. But if clients wait for another node to take over, a fast shutdown gets no more than ShutdownLimit.
func (m *Machine) shutdownTask(late bool) Task {
	t := Task{Kind: TaskStop, Limit: ShutdownLimit + 2*time.Second}
	t.GiveUpSlots = m.st.Demoted != nil && m.isPrimary() // with logical slots, a demotion takes --may-lose-slots
	failoverWaits := m.isPrimary() && !m.st.Paused && m.voterRemains()
	left := m.stop.at + m.opt.StopTimeout - m.now - time.Second
	switch {
	case late: // no time is left
	case m.opt.StopSmart && left > 0:
		t.Patience = left
		t.Limit += left
	case left > ShutdownLimit && !failoverWaits:
		t.Shutdown = left
		t.Limit += left - ShutdownLimit
	}
	if failoverWaits || m.stop.forced {
		return t
	}
	return m.whileAdvancing(t)
}

// onStopped records that Postgres has shut down, and what it has left in the data directory.
func (m *Machine) onStopped(r Result) {
	m.resetRunState()
	m.recordDataDir(r)
}

// voterRemains reports whether a linked voter does not stop. Without one there will be no election.
func (m *Machine) voterRemains() bool {
	return slices.ContainsFunc(m.peers, m.isRemainingVoter)
}

func (m *Machine) isRemainingVoter(p *peer) bool {
	return p.linked() && !p.leaving && m.st.IsVoter(p.inc)
}

// standbyLinger is how long a standby that stops stays up for others that stop too.
func (m *Machine) standbyLinger() time.Duration {
	for _, p := range m.peers {
		isOrWasPrimary := p.inc == m.st.Primary() || p.leftAsPrimary
		if !isOrWasPrimary || !p.linked() || !p.leaving {
			continue
		}
		if m.isSpareInFullStop(p) {
			return 0
		}
		return standbyWaitForPrimary
	}
	return standbyWait
}

// isSpareInFullStop reports whether all nodes stop, and the primary's shutdown has ended this standby's stream. Its Postgres could then
// only try to connect again and again. The primary still gets its grants (primaryStillStops).
func (m *Machine) isSpareInFullStop(primary *peer) bool {
	primaryShutsDown := m.present(primary) && primary.status.Switchover == "" && !m.electing()
	return primaryShutsDown && !m.pg.Streaming && !m.voterRemains()
}

// exit ends PID 1.
func (m *Machine) exit(code int) {
	if !m.stop.exited {
		m.stop.exited = true
		m.emit(Exit{Code: code})
	}
}
