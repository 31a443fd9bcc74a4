// SPDX-License-Identifier: Apache-2.0

package agent

// The node table decides about the big steps, such as a start, a promotion or a clone. A running Postgres also needs
// many small things done again and again, and this file starts them as background tasks. Each has a function that is
// called at every step, and does nothing unless its task is needed and due.
//
// Some of these tasks are urgent, because a new primary may be waiting for them. The others are housekeeping, which
// pauses during a change of primary so that the CPU goes to that. The largest is the round of maintenance: about once a
// second, it restores slots, roles and managed settings, and looks for problems.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const maintenanceInterval = time.Second

// maintenanceState belongs to the rounds of maintenance.
type maintenanceState struct {
	startedAt time.Duration // of the last round; zero: the next one is due at once
}

// diagnosis is what the last round of maintenance found in the running Postgres. It is forgotten when that exits.
type diagnosis struct {
	retainedWAL []cluster.RetainedWAL // what the slots of absent members keep
	found       cluster.Problems      // by the checks
}

// startBackgroundTasks starts the background tasks that are due.
func (m *Machine) startBackgroundTasks() {
	if !m.pg.Running {
		return
	}
	m.openGate()
	// yields holds while a new primary is about to serve, or has just begun.
	if !m.yields() {
		m.startHousekeeping()
	} else if !m.node.serving && m.allStandbysAreDown() {
		// Clients wait for a standby, which may need a rewind or clone, which waits for this checkpoint.
		m.startFirstCheckpoint()
	}
	m.watchFlush()
	m.repeatFlushReport()
	m.resumeReplay()
	m.confirmClone()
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
	m.image.startIfDue()
	m.probeCommits()
}

// resumeReplay frees a standby that neither streams nor asks for WAL. Postgres starts no WAL receiver while replay is
// paused or waits for a query, so a primary that needs this standby could wait for ever (PROTOCOL 5.5.g).
func (m *Machine) resumeReplay() {
	isStandby := m.following() && !m.isPrimary()
	replayMayBeBlocked := !m.pg.Streaming && !m.pg.WantsWAL
	if !isStandby || !replayMayBeBlocked {
		return
	}
	isMember := m.st.Member(m.opt.Self) != nil
	if !isMember || !m.mayStart(TaskResume, maxUrgentDelay) {
		return
	}
	if m.tryRepeat("resume", 2*statusInterval) {
		m.runTask(Task{Kind: TaskResume, Limit: 5 * time.Second})
	}
}

// confirmClone deletes the data directory that a clone has replaced. That is kept until the new one streams, which
// proves that the clone is usable (PROTOCOL 8.5).
func (m *Machine) confirmClone() {
	streams := m.pg.Streaming && m.following()
	if !streams || m.node.copy == copyConfirmed || !m.mayStart(TaskConfirmClone, maxBackgroundDelay) {
		return
	}
	if m.tryRepeat("confirm", maintenanceInterval) {
		m.runTask(Task{Kind: TaskConfirmClone, Limit: time.Hour})
	}
}

// onCloneConfirmed records that the replaced data directory is deleted. If a rewind or clone has ended meanwhile, the
// result is not about that one.
func (m *Machine) onCloneConfirmed(e Done) {
	if e.Err == nil && !m.node.copying() {
		m.node.copy = copyConfirmed
	}
}

// startFirstCheckpoint makes a new primary fit to be the source of a rewind or clone. Before its first checkpoint on the
// new timeline, pg_rewind can wrongly find nothing to do (PROTOCOL 8.3.c).
func (m *Machine) startFirstCheckpoint() {
	isPromoted := m.isPrimary() && m.pg.ReadWrite && m.st.Phase == cluster.PhasePromoted
	isDue := isPromoted && !m.node.hasCheckpoint && !isAboutToDegrade(&m.core)
	if isDue && m.mayStart(TaskFirstCheckpoint, maxBackgroundDelay) {
		m.runTask(Task{Kind: TaskFirstCheckpoint, Limit: 10 * time.Minute})
	}
}

// isAboutToDegrade reports whether this new primary expects to go on alone in a moment (PROTOCOL 3.4.b). It is the
// checkpointer that then tells commits to wait no more, and it does not while it writes a checkpoint at full speed.
func isAboutToDegrade(c *core) bool {
	if c.opt.Degrade != cluster.DegradeAuto || c.now >= c.epochAt+cluster.MinDegrade {
		return false
	}
	standby := c.st.DegradableStandby(c.opt.Degrade)
	return standby != 0 && !c.present(c.peers.get(standby))
}

// onFirstCheckpointDone tells the peers at once whether they can be rewound to this primary now.
func (m *Machine) onFirstCheckpointDone(t *runningTask, e Done) {
	m.node.hasCheckpoint = e.Err == nil && t.Epoch == m.epoch()
	m.status.expedite()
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

// startMaintenance starts a round of maintenance if one is due.
func (m *Machine) startMaintenance() {
	last := m.maintenance.startedAt
	due := last == 0 || m.now >= last+m.maintenancePause()
	inService := m.pg.ReadWrite || m.following()
	if !due || !inService || m.tasks.inBackground(TaskMaintenance) {
		return
	}
	m.maintenance.startedAt = m.now
	primary := m.pg.ReadWrite && m.isPrimary()
	settings := m.settings()
	// A promotion turns wal_init_zero off. It stays so until clients are admitted, if the disk has room (PROTOCOL 12.2.b).
	settings.FastWAL = primary && !m.node.serving && !m.space.Tight()
	m.slots.awaited = settings.Awaited
	m.runTask(Task{
		Kind:     TaskMaintenance,
		Limit:    10 * time.Second,
		Members:  m.slotTargets(),
		Primary:  primary,
		Slots:    m.slotsToCheck(primary),
		Timeline: m.st.Epoch().Timeline,
		Tight:    m.space.Tight(),
		Settings: settings,

		FedElsewhere: m.slotsFedElsewhere(),
	})
}

// maintenancePause is the time between the starts of two rounds. It is longer on a node that is unused, or stalls.
func (m *Machine) maintenancePause() time.Duration {
	if m.unused() {
		return unusedMaintenanceInterval
	}
	return maintenanceInterval + 2*m.doubt()
}

// onMaintenanceDone records what a round of maintenance found. The problems count even if the round has failed: they
// are looked for first, and may be the reason.
func (m *Machine) onMaintenanceDone(t *runningTask, e Done) {
	r := &e.Result
	m.recordDiagnosis(t, r)
	// The round has raised a subscription's synchronous_commit, which the last image check may have reported as too low.
	if r.Raised && m.image.weakCommitSettings > 0 {
		m.image.expedite()
	}
	m.slots.listedAt = t.began
	if e.Err != nil {
		return
	}
	m.node.noLogin = r.NoLogin
	m.recordSlots(t.Primary, e.Result)
	// A standby was asked about the primary's failover slots. It has a usable copy of each that it does not call unready.
	m.slots.synced = slices.DeleteFunc(slices.Clone(t.Slots), func(name string) bool {
		return t.Primary || slices.Contains(r.Unready, name)
	})
}

// recordDiagnosis takes over the problems that a round has found, and logs the new ones.
func (m *Machine) recordDiagnosis(t *runningTask, r *Result) {
	n := &m.node
	found := slices.Clone(r.Problems)
	if r.NoLocks && t.Primary {
		found.Add("locks_exhausted", cluster.SeverityCritical, "no client can log in: Postgres is out of shared memory",
			"Usually one session holds too many locks, and the Postgres log shows its statement. "+
				"Stop that application, or run `pgquorum failover`")
	}
	for _, p := range found {
		isNew := len(n.found.With(p.Code)) == 0
		if isNew {
			m.log(true, "problem found", "", string(p.Code)+": "+p.String())
		}
	}
	// Barred is why other nodes could not follow this one, or what is wrong with its pg_hba.conf.
	if r.Barred != "" && r.Barred != n.replicationBlocker {
		m.log(true, "this node is not fit to be the primary", "", r.Barred)
	}
	n.found = found
	n.retainedWAL = r.Kept
	n.replicationBlocker = r.Barred
}
