// SPDX-License-Identifier: Apache-2.0

package agent

// A node that has been elected becomes read-write in one of two ways: its standby is promoted onto the epoch's timeline
// (PROTOCOL 5.6), or its Postgres, which is on that timeline already, is started again (PROTOCOL 5.8). The node table
// orders either only under a lease.
//
// Both happen behind a closed gate, the rules in pg_hba.conf that reject clients. Recovery may bring back commits that
// no other node has yet, and no client may see those. admission.go opens the gate when the standbys have them.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// promotionState is how far the elected node is in becoming the primary. Each epoch begins without it.
type promotionState struct {
	promoteTried  bool   // the promotion has begun; if it is interrupted, only a new epoch may repeat it
	promotedHere  bool   // this run of Postgres was promoted by this node, or started on the epoch's timeline
	promoted      Result // of the TaskPromote, for the proposal that records it
	hasCheckpoint bool   // on the epoch's timeline, so that other nodes can be rewound to this one
}

// promote closes the gate and, when it is called again after that, promotes Postgres.
func (m *Machine) promote() {
	if m.node.gate != gateClosed {
		m.closeGate(m.settings())
		return
	}
	// The watchdog must know the end of the lease before Postgres can write. The ballast is a file that reserves disk
	// space for this moment.
	m.node.promoteTried = true
	m.armWatchdog()
	deleteBallast := m.releaseBallast()
	e := m.st.Epoch()
	m.runTask(Task{
		Kind: TaskPromote,
		// Postgres replays all its WAL first. The raft leader ends a promotion that does not advance (PROTOCOL 5.1.f).
		Limit:    copyTimeout,
		Timeline: e.Timeline,
		Parent:   e.Elected.Timeline,
		Lineage:  m.st.Lineage(),
		Elected:  e.Elected,
		Settings: m.settings(),
		Members:  m.slotTargets(),
		LetGo:    deleteBallast,
	})
}

// maxInspectionAge is how old an inspection may be that allows a read-write start. A primary can wait long for its
// lease, and an impatient operator may reset its WAL meanwhile (PROTOCOL 9.18.a).
const maxInspectionAge = 2 * time.Second

// startPrimary starts Postgres read-write in this node's own epoch, with its gate closed.
func (m *Machine) startPrimary() {
	n := &m.node
	if m.now > n.end.readAt+maxInspectionAge {
		n.end.invalidate() // it is read again, and the start follows
		return
	}
	n.flushed = nil // the standbys have to confirm the WAL of this run
	// The last run's reasons to step down are obsolete.
	n.leaseLost = 0
	n.shutdownAt = 0
	n.stoppedInPlace = false

	m.armWatchdog()
	deleteBallast := m.releaseBallast()
	m.runTask(Task{
		Kind:     TaskStartPrimary,
		Limit:    time.Hour,
		Timeline: m.st.Epoch().Timeline,
		Settings: m.settings(),
		Members:  m.slotTargets(),
		LetGo:    deleteBallast,
	})
}

// onElectionProposed saves time in a failover: it closes the gate while the entry that elects this node is still being
// committed. If the entry is rejected, the sessions on this standby were terminated needlessly.
func (m *Machine) onElectionProposed(p cluster.Proposed) {
	if !m.electing() || p.Elect.Election != m.st.Election.Index {
		return
	}
	isFencedStandby := m.pg.Running && !m.mayWrite() && m.fencedEpoch() >= m.st.Election.Epoch
	if !isFencedStandby {
		return
	}
	// Apply changes nothing in m.st. It shows what the entry will lead to.
	next, _ := cluster.Apply(m.st, m.applied+1, cluster.Command{Elect: &p.Elect})
	wins := next.Phase == cluster.PhasePromoting && next.Primary() == m.opt.Self
	keepsData := next.System == m.st.System // upgraded or restored data gets another server
	if wins && keepsData {
		m.closeGate(m.settingsIn(next, false))
	}
}

// addStubs makes a task write stubs: placeholder history files for the timelines between the elected one and the
// epoch's. Postgres promotes to the first number without a history file, so whoever promotes it, it can then only take
// the epoch's timeline. This happens before any other node follows it (PROTOCOL 5.6.b).
func (m *Machine) addStubs(t *Task) {
	if e := m.st.Epoch(); e.Elected.Timeline != 0 {
		t.Timeline, t.Parent = e.Timeline, e.Elected.Timeline
	}
}

// onReadWrite handles the success of a TaskPromote or TaskStartPrimary: Postgres runs read-write, with its gate closed.
func (m *Machine) onReadWrite(t *runningTask, r Result) {
	n := &m.node
	m.pg = Facts{Running: true, ReadWrite: true}
	n.ran, n.writableSince = true, m.now
	n.lastPrimaryTimeline = t.Timeline
	// A primary streams from nobody, and its end of WAL moves.
	n.upstream.park()
	n.end.invalidate()
	n.admissionLSN = r.Flush // n.flushed stays: standbys may have reported their positions already
	n.highestTL = max(n.highestTL, m.st.Epoch().Timeline)
	if t.Kind == TaskPromote && t.Epoch == m.epoch() {
		m.slots.recordPromotion(m.now)
		n.promotedHere = true
		n.promoted = r
		delete(m.lastDone, "promoted") // so that it is proposed at once
		m.retryDeferredAttaches()
	}
	if t.Kind == TaskStartPrimary {
		n.hasCheckpoint = true // recovery ended with one on this timeline
		n.promotedHere = true
	}
	m.maintenance.startedAt = 0 // the next round is due at once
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
