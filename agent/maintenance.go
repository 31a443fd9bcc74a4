// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const maintenanceInterval = time.Second

// maintenanceState belongs to the periodic task that maintains slots, roles and settings.
type maintenanceState struct {
	startedAt time.Duration // of the last round; zero: the next one is due
	altered   []string      // see cluster.Status
}

// diagnosis is what the last round of maintenance found in the running Postgres.
type diagnosis struct {
	retainedWAL []cluster.RetainedWAL // for absent members
	found       cluster.Problems      // by the checks
}

// startBackgroundTasks starts the background tasks that are due.
func (m *Machine) startBackgroundTasks() {
	n := &m.node
	if !m.pg.Running {
		return
	}
	m.openGate()
	if !m.yields() {
		m.startHousekeeping()
	} else if !m.node.serving && m.allStandbysAreDown() {
		// Clients wait for a standby, which may need a rewind or clone, which waits for this checkpoint.
		m.startFirstCheckpoint()
	}
	if m.following() && !m.isPrimary() && m.mayStart(TaskWatchFlush, maxUrgentDelay) && !m.otherServes() && m.due("watch", statusInterval) {
		m.runTask(Task{Kind: TaskWatchFlush, Limit: 10 * time.Second, Timeline: m.st.Epoch().Timeline})
	}
	if n.sentFlush.LSN != 0 && m.tasks.inBackground(TaskWatchFlush) && m.due("flushed", statusInterval) {
		m.sendFlushed(n.sentFlush) // the message may have been lost, and there may be nothing new to report
	}
	// Postgres starts no WAL receiver while replay is paused or waits for a query (PROTOCOL 5.5.g).
	if m.following() && !m.isPrimary() && !m.pg.Streaming && !m.pg.WantsWAL && m.st.Member(m.opt.Self) != nil &&
		m.mayStart(TaskResume, maxUrgentDelay) && m.due("resume", 2*statusInterval) {
		m.runTask(Task{Kind: TaskResume, Limit: 5 * time.Second})
	}
	if m.pg.Streaming && m.following() && n.copy != copyConfirmed && m.mayStart(TaskConfirmClone, maxBackgroundDelay) && m.due("confirm", maintenanceInterval) {
		m.runTask(Task{Kind: TaskConfirmClone, Limit: time.Hour})
	}
}

// startHousekeeping starts the background tasks that no client waits for.
func (m *Machine) startHousekeeping() {
	m.startMaintenance()
	m.node.continuity.markWAL(m)
	m.startFirstCheckpoint()
	m.dropAlternate()
	m.analyzeAfterUpgrade()
	m.makeBallast()
	m.reclaimWAL()
	m.startImageCheck()
	m.probeCommits()
}

// startFirstCheckpoint makes a new primary fit to be the source of a rewind or clone.
func (m *Machine) startFirstCheckpoint() {
	isPromoted := m.isPrimary() && m.pg.ReadWrite && m.st.Phase == cluster.PhasePromoted
	if isPromoted && !m.node.hasCheckpoint && m.mayStart(TaskFirstCheckpoint, maxBackgroundDelay) {
		m.runTask(Task{Kind: TaskFirstCheckpoint, Limit: 10 * time.Minute})
	}
}

// allStandbysAreDown reports whether some synchronous standbys are reachable, and Postgres runs on none of them.
func (m *Machine) allStandbysAreDown() bool {
	found := false
	for _, p := range m.peers {
		if !m.present(p) || !m.st.InSets(p.inc) {
			continue
		}
		if p.status.Role != cluster.RoleDown {
			return false
		}
		found = true
	}
	return found
}

// startMaintenance starts the task that maintains slots, roles and settings, if it is due. A starved or unused node leaves
// more time between the rounds.
func (m *Machine) startMaintenance() {
	every := maintenanceInterval + 2*m.doubt()
	if m.unused() {
		every = unusedMaintenanceInterval
	}
	due := m.maintenance.startedAt == 0 || m.now >= m.maintenance.startedAt+every
	if due && !m.tasks.inBackground(TaskMaintenance) && (m.pg.ReadWrite || m.following()) {
		m.maintenance.startedAt = m.now
		primary := m.pg.ReadWrite && m.isPrimary()
		s := m.settings()
		s.FastWAL = primary && !m.node.serving && !m.space.Tight()
		m.slots.awaited = s.Awaited
		m.runTask(Task{
			Kind: TaskMaintenance, Limit: 10 * time.Second, Members: m.slotTargets(), Primary: primary, Slots: m.slotsToCheck(primary),
			Timeline: m.st.Epoch().Timeline, Tight: m.space.Tight(), Settings: s,
		})
	}
}

// onMaintenanceDone records what a round of maintenance found, and logs new problems.
func (m *Machine) onMaintenanceDone(t *runningTask, e Done) {
	r, n := &e.Result, &m.node
	found := r.problems()
	if r.NoLocks && t.Primary {
		found.Add("locks_exhausted", cluster.SeverityCritical, "no client can log in: Postgres is out of shared memory",
			"Usually one session holds too many locks, and the Postgres log shows its statement. Stop that application, or run `pgquorum failover`")
	}
	if r.Raised && m.image.weakCommitSettings > 0 { // the status may name that subscription
		m.image.next = m.now
	}
	for _, p := range found {
		if len(n.found.With(p.Code)) == 0 {
			m.log(true, "problem found", "", string(p.Code)+": "+p.String())
		}
	}
	if r.Barred != "" && r.Barred != n.replicationBlocker {
		m.log(true, "this node is not fit to be the primary", "", r.Barred)
	}
	n.retainedWAL, n.found, n.replicationBlocker = r.Kept, found, r.Barred
	if e.Err == nil {
		m.maintenance.altered, n.noLogin = r.Altered, r.NoLogin
		m.recordSlots(t.Primary, e.Result)
		m.slots.synced = slices.DeleteFunc(slices.Clone(t.Slots), func(name string) bool { return t.Primary || slices.Contains(r.Unready, name) })
	}
	m.slots.listedAt = t.began
}

// onFirstCheckpointDone tells the peers at once whether they can be rewound to this primary now.
func (m *Machine) onFirstCheckpointDone(t *runningTask, e Done) {
	m.node.hasCheckpoint = e.Err == nil && t.Epoch == m.epoch()
	m.status.expedite()
}

// onCloneConfirmed records that the replaced data directory is deleted. If a rewind or clone has ended meanwhile, the
// result is not about that one.
func (m *Machine) onCloneConfirmed(e Done) {
	if e.Err == nil && !m.node.copying() {
		m.node.copy = copyConfirmed
	}
}
