// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// promotionState is how far the elected node is in becoming the primary.
type promotionState struct {
	promoteTried  bool // the promotion has begun
	promotedHere  bool // the promotion is done, or Postgres was started on the epoch's timeline
	promoted      Result
	hasCheckpoint bool // on the epoch's timeline, so that other nodes can be rewound to this one
}

// promote closes the gate and, once it is closed, promotes Postgres (PROTOCOL 5.6).
func (m *Machine) promote() {
	n := &m.node
	if n.gate != gateClosed {
		m.closeGate(m.settings())
		return
	}
	n.promoteTried = true
	e := m.st.Epoch()
	m.armWatchdog()
	// Postgres replays all its WAL first. The raft leader ends a promotion that does not advance (PROTOCOL 5.1.f).
	m.runTask(Task{
		Kind: TaskPromote, Limit: copyTimeout, Timeline: e.Timeline, Parent: e.Elected.Timeline, Lineage: m.st.Lineage(),
		Elected: e.Elected, Settings: m.settings(), Members: m.slotTargets(), LetGo: m.releaseBallast(),
	})
}

// maxInspectionAge is how old an inspection may be that allows a read-write start. A primary can wait long for its lease,
// and an impatient operator may reset its WAL meanwhile.
const maxInspectionAge = 2 * time.Second

// startPrimary starts Postgres read-write in this node's own epoch, with its gate closed (PROTOCOL 5.8).
func (m *Machine) startPrimary() {
	n := &m.node
	if m.now > n.end.readAt+maxInspectionAge {
		n.end.invalidate() // it is read again, and the start follows
		return
	}
	n.flushed, n.leaseLost, n.shutdownAt, n.stoppedInPlace = nil, 0, 0, false
	m.armWatchdog()
	e := m.st.Epoch()
	m.runTask(Task{Kind: TaskStartPrimary, Limit: time.Hour, Timeline: e.Timeline, Settings: m.settings(), Members: m.slotTargets(), LetGo: m.releaseBallast()})
}

// onElectionProposed closes the gate while the entry that elects this node is being committed (PROTOCOL 14.1, step 6).
// If the entry is rejected, the sessions on this standby were terminated needlessly.
func (m *Machine) onElectionProposed(p cluster.Proposed) {
	e := p.Elect
	if !m.electing() || e.Election != m.st.Election.Index || !m.pg.Running || m.mayWrite() || m.fencedEpoch() < m.st.Election.Epoch {
		return
	}
	next, _ := cluster.Apply(m.st, m.applied+1, cluster.Command{Elect: &e})
	if next.Phase == cluster.PhasePromoting && next.Primary() == m.opt.Self && next.System == m.st.System { // other data gets another server
		m.closeGate(m.settingsIn(next, false))
	}
}

// addStubs makes a task add stubs, so that whoever promotes Postgres, it can only take the epoch's timeline. This
// happens before any other node follows it (PROTOCOL 5.6.b).
func (m *Machine) addStubs(t *Task) {
	if e := m.st.Epoch(); e.Elected.Timeline != 0 {
		t.Timeline, t.Parent = e.Timeline, e.Elected.Timeline
	}
}

// onReadWrite records that Postgres runs read-write, with its gate closed.
func (m *Machine) onReadWrite(t *runningTask, r Result) {
	n := &m.node
	m.pg = Facts{Running: true, ReadWrite: true}
	n.ran, n.lastPrimaryTimeline = true, t.Timeline
	n.upstream.park()
	n.end.invalidate()
	n.admissionLSN = r.Flush // n.flushed stays: standbys may have reported their positions already
	n.highestTL = max(n.highestTL, m.st.Epoch().Timeline)
	if t.Kind == TaskPromote && t.Epoch == m.epoch() {
		m.slots.recordPromotion(m.now)
		n.promotedHere, n.promoted = true, r
		delete(m.lastDone, "promoted")
		m.retryDeferredAttaches()
	}
	if t.Kind == TaskStartPrimary {
		n.hasCheckpoint = true // recovery ended with one on this timeline
		n.promotedHere = true
	}
	m.maintenance.startedAt = 0
}

// onReadWriteFailed kills Postgres after a failed promotion or read-write start. If the task was for the present epoch,
// this node also gives that epoch up, so that an election follows.
func (m *Machine) onReadWriteFailed(t *runningTask) {
	n := &m.node
	if t.Epoch == m.epoch() {
		m.promiseTo(m.epoch() + 1)
		n.promoteTried = true
		m.decision.Why = n.taskFailure
		n.down = &cluster.PgDown{Epoch: t.Epoch, Why: n.taskFailure, Cause: cluster.CausePgDown}
	}
	m.pg.Running, m.pg.ReadWrite = true, true // processes may be left, and may be able to write
	m.killPostgres()
}
