// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

func (m *Machine) taskIs(k TaskKind) bool { return m.task != nil && m.task.Kind == k }

func (m *Machine) sideIs(k TaskKind) bool {
	return slices.ContainsFunc(m.side, func(r *runningTask) bool { return r.Kind == k })
}

// cancelBackground cancels the background tasks of a kind.
func (m *Machine) cancelBackground(k TaskKind) {
	for _, r := range m.side {
		if r.Kind == k {
			r.canceled = true
			m.emit(Cancel{ID: r.ID})
		}
	}
}

// runTask starts a task. A foreground task is dropped if another one is running: it is decided again later.
func (m *Machine) runTask(t Task) {
	if t.Kind.isBackground() || m.task == nil {
		m.startTask(t)
	}
}

func (m *Machine) startTask(t Task) {
	m.idSeq++
	t.ID, t.Epoch = m.idSeq, m.epoch()
	r := &runningTask{Task: t, began: m.now}
	if t.Kind.isBackground() {
		m.side = append(m.side, r)
	} else {
		m.task, m.note = r, ""
	}
	m.emit(Run{Task: t})
}

// onTaskDone handles the end of a task. The result of a task that a kill has cancelled is ignored.
func (m *Machine) onTaskDone(e Done) {
	if e.Result.Port != 0 {
		m.opt.Port = e.Result.Port
	}
	if e.Result.NoLocks {
		m.blockReaders()
	}
	if m.task != nil && m.task.ID == e.ID {
		t := m.task
		m.task, m.note = nil, ""
		m.onForegroundDone(t, e)
		return
	}
	i := slices.IndexFunc(m.side, func(r *runningTask) bool { return r.ID == e.ID })
	if i < 0 {
		return
	}
	t := m.side[i]
	m.side = slices.Delete(m.side, i, i+1)
	if t.Kind.isBackground() {
		m.onBackgroundDone(t, e)
	}
}

// longTaskMessages are logged when a task that can take long has succeeded.
var longTaskMessages = map[TaskKind]string{
	TaskInit: "the new database is made", TaskClone: "the data are copied", TaskRewind: "the data are rewound", TaskUpgrade: "the data are upgraded",
}

// recordSuccess resets the retry delay, and records and logs the task's duration.
func (m *Machine) recordSuccess(t *runningTask) {
	n := &m.node
	if t.Kind != TaskLook && t.Kind != TaskKill {
		n.failures, n.retryAt, n.taskFailure = 0, 0, ""
	}
	n.timings = append(n.timings, cluster.NamedDuration{Name: string(t.Kind), MS: (m.now - t.began).Milliseconds()})
	if len(n.timings) > 16 {
		n.timings = n.timings[1:]
	}
	m.log(false, "task done", m.rule, string(t.Kind)+" in "+(m.now-t.began).String())
	if what := longTaskMessages[t.Kind]; what != "" {
		m.logInfo(fmt.Sprintf("%s (%.1f s)", what, (m.now - t.began).Seconds()))
	}
}

// onForegroundDone passes the result of the foreground task to its job.
func (m *Machine) onForegroundDone(t *runningTask, e Done) {
	if m.st == nil {
		return
	}
	if e.Err != nil {
		m.onForegroundFailed(t, e)
		return
	}
	m.recordSuccess(t)
	n, r := &m.node, e.Result
	switch t.Kind {
	case TaskKill:
		n.killed = true
		m.resetRunState()
		n.end.invalidate()
	case TaskStop:
		m.resetRunState()
		m.recordDataDir(r)
	case TaskFence:
		n.fenceTook = m.now - t.began
		m.recordWALEnd(r)
	case TaskLook, TaskInit:
		m.recordDataDir(r)
		m.countWALRead()
	case TaskPrepare:
		m.recordDataDir(r)
		n.initialized, n.base = r.System != 0, r.Base
	case TaskRecovery:
		m.pg = Facts{Running: true}
		n.ran = true
		if n.copy == copyNew {
			n.copy = copyRan
		}
	case TaskPrimary, TaskPromote:
		m.onReadWrite(t, r)
	case TaskAdmit:
		m.onAdmitted()
	case TaskSettle:
		d, _ := m.st.ListedD()
		if t.Epoch == m.epoch() && m.st.Pending != nil && slices.Equal(t.Settings.Names, m.settings().Names) {
			n.settled = &cluster.SettleD{Epoch: t.Epoch, From: m.opt.Self, X: d, Barrier: r.Barrier}
		}
	case TaskOrder:
		n.upstream.since, n.upstream.silentAt = m.now, 0
	case TaskClone, TaskRewind:
		m.resetRunState()
		n.disk, n.system, n.diskTL, n.alternate = cluster.DiskPresent, t.System, r.DiskTL, r.Beside
		n.end, n.incompatibility = walEndOf(r), incompatibility{}
		n.copy, n.exitReason, n.sentFlush = copyNew, "", cluster.Position{}
		m.tablespaces = TablespacesSeen{}
	case TaskHandover, TaskCheckpoint:
		m.onSwitchoverTaskDone(t, r)
	case TaskUpgrade:
		m.onUpgradeDone(r.Beside)
	case TaskInstall:
		n.floor, n.incompatibility, n.copy = cluster.Position{}, incompatibility{}, copyStreams
		m.recordDataDir(r)
	default: // it runs beside others
	}
}

// onReadWrite records that Postgres runs read-write, with its gate closed.
func (m *Machine) onReadWrite(t *runningTask, r Result) {
	n := &m.node
	m.pg = Facts{Running: true, ReadWrite: true}
	n.ran, n.lastPrimaryTimeline = true, t.Timeline
	n.upstream.park()
	n.end.invalidate()
	n.admissionLSN = r.Flush // n.flushed stays: standbys may have told their positions already
	n.highestTL = max(n.highestTL, m.st.Epoch().Timeline)
	if t.Kind == TaskPromote && t.Epoch == m.epoch() {
		m.slotsPromoted()
		n.promotedHere, n.promoted = true, r
		delete(m.lastDone, "promoted")
	}
	if t.Kind == TaskPrimary {
		n.hasCheckpoint = true // recovery ended with one on this timeline
		n.promotedHere = true
	}
	m.houseAt = 0
}

// onAdmitted records that the gate is open, and proposes the timings for the history.
func (m *Machine) onAdmitted() {
	m.node.serving = true
	m.image.next = 0 // a new primary says what its standbys do not have
	m.statusAt = 0
	m.leader.markServed()
	m.emit(Propose{Command: cluster.Command{Admitted: &cluster.Admitted{
		Epoch: m.epoch(), From: m.opt.Self,
		Timings: slices.Clone(m.node.timings),
	}}})
}

// recordDataDir records the result of an inspection of the data directory.
func (m *Machine) recordDataDir(r Result) {
	n := &m.node
	if r.Disk != "" {
		n.disk, n.system, n.diskTL, n.alternate = r.Disk, r.System, r.DiskTL, r.Beside
	}
	if r.Disk == cluster.DiskInterrupted && r.Position.Timeline != 0 { // its WAL is complete: a clone must have all of it again
		n.floor, r.Position = m.raisedFloor(r.Position), cluster.Position{}
	}
	m.recordWALEnd(r)
}

// recordWALEnd records the end of WAL, which was read while nothing could move it.
func (m *Machine) recordWALEnd(r Result) {
	n := &m.node
	n.highestTL = max(n.highestTL, r.HighestTL)
	n.end = walEndOf(r)
	if r.Claim { // a rewound directory on which Postgres has not run, also if process 1 has started again since
		n.copy = copyNew
	}
	if r.DiskTL != 0 {
		n.diskTL = r.DiskTL
	}
	n.diverged = false
	n.upstream.park()
	m.pg.Backlog = r.Backlog
	if !m.st.Assigned(n.end.pos.Timeline) || !m.st.Assigned(n.diskTL) {
		n.end.quality = endForeign
		n.floor = m.raisedFloor(m.endBeforeForeignTimeline(r))
		m.log(true, "foreign timeline", "", fmt.Sprintf("the data are at %s, control file on timeline %d, which no election assigned: somebody promoted this Postgres by hand",
			n.end.pos, n.diskTL))
	}
	m.checkPromotion(r)
	delete(m.lastDone, "report of position")
}

// checkPromotion discounts the position if a promotion lost WAL that the elected node had reported (PROTOCOL 5.6.h), unless there is no other copy.
func (m *Machine) checkPromotion(r Result) {
	n := &m.node
	if len(m.st.D.Set) < 2 {
		return
	}
	for _, e := range slices.Backward(m.st.Epochs) { // mostly the next election has begun when the node looks
		if e.Root {
			break
		}
		if e.Primary == m.opt.Self && n.end.known() && n.end.pos.Compare(e.Elected) < 0 {
			n.floor = m.raisedFloor(e.Elected)
		}
	}
	if elected, early := m.st.BeganEarly(max(r.DiskTL, r.Position.Timeline), r.History); early {
		n.end.quality, n.floor = endForeign, m.raisedFloor(elected)
		m.log(true, "wal is missing", "", fmt.Sprintf("a promotion could not read the WAL up to %s: these data do not count any more; check the disk of the node that was promoted", elected))
	}
}

// onForegroundFailed decides what follows from the failure of the foreground task.
func (m *Machine) onForegroundFailed(t *runningTask, e Done) {
	n := &m.node
	// The end of a WAL receiver can take longer than a fence waits. The next fence finds that it has ended.
	slow := t.Kind == TaskFence && n.failures == 0
	m.log(!slow, "task failed", m.rule, string(t.Kind)+": "+e.Err.Error())
	m.note = ""
	if !slow {
		n.taskFailure = taskDescriptions[t.Kind] + ": " + e.Err.Error()
	}
	if e.Result.Ended.Why != "" {
		n.recordExit(e.Result.Ended)
	}
	m.backoff()
	switch t.Kind {
	case TaskInit:
		n.initFailed, n.taskFailure, n.retryAt = e.Err.Error(), "", 0 // it is not run again, and rule R115 says why
		n.requireInspection()
	case TaskKill: // nothing else may happen before it has worked
		n.trouble = n.taskFailure
		m.startTask(Task{Kind: TaskKill, Limit: t.Limit})
	case TaskPromote, TaskPrimary:
		if t.Epoch == m.epoch() {
			m.promiseTo(m.epoch() + 1)
			n.promoteTried = true
			m.decision.Why = n.taskFailure
			n.down = &cluster.PgDown{Epoch: t.Epoch, Why: n.taskFailure, Cause: cluster.CausePgDown}
		}
		m.pg.Running, m.pg.ReadWrite = true, true // processes may be left
		m.killPostgres()
	case TaskRecovery:
		if errors.Is(e.Err, ErrNeedsWAL) {
			n.copy = copyNew // as such a one, it gets its upstream before it starts
		}
		m.pg.Running = true // processes may be left
		m.killPostgres()
	case TaskFence: // it is tried again
		n.fenceTook = m.now - t.began
		n.end.invalidate()
	case TaskOrder:
		n.upstream.fail()
		n.end.invalidate()
		if errors.Is(e.Err, ErrHalfStarted) {
			m.pg.Running = true
			m.killPostgres()
		}
	case TaskRewind:
		if t.Epoch == m.epoch() && (!errors.Is(e.Err, ErrSourceAway) || n.failures > maxRewindAttempts) {
			n.noRewind = !m.opt.Rejoin.NoClone // without a clone, all that is left is to try again
		}
		n.requireInspection()
	case TaskClone, TaskPrepare, TaskLook:
		n.cloneFailed = t.Kind == TaskClone && !n.cloneFailed
		n.notCloned, n.cloneLacksSpace = t.Kind == TaskClone, errors.Is(e.Err, ErrOldDataKept) || errors.Is(e.Err, ErrNoRoom)
		n.requireInspection()
	case TaskHandover, TaskCheckpoint:
		m.onSwitchoverTaskFailed(e.Err)
	case TaskStop:
		m.killPostgres()
	case TaskUpgrade:
		n.notUpgraded, n.upgradeError = e.Err.Error(), e.Err.Error()
		n.requireInspection()
		m.pg.Running = true // it may not have been stopped yet
		m.killPostgres()
	case TaskInstall:
		n.requireInspection()
	case TaskAdmit, TaskSettle:
	default: // it runs beside others
	}
}

// onBackgroundDone passes the result of a background task to its job.
func (m *Machine) onBackgroundDone(t *runningTask, e Done) {
	if e.Err != nil && !t.canceled && t.Kind != TaskWatchFlush {
		m.log(t.Kind != TaskCompare, "task failed", "", string(t.Kind)+": "+e.Err.Error()) // Postgres may just be starting: it compares again
	}
	switch t.Kind {
	case TaskCheckAttach:
		m.onAttachChecked(t, e)
	case TaskFirstChkpt:
		m.node.hasCheckpoint = e.Err == nil && t.Epoch == m.epoch()
		m.statusAt = 0
	case TaskConfirmClone:
		if e.Err == nil && !m.node.copying() {
			m.node.copy = copyConfirmed
		}
	case TaskKeepHouse:
		m.onMaintenanceDone(t, e)
	case TaskCloseGate, TaskOpenGate:
		m.onGateDone(t, e)
	case TaskCompare:
		m.recordImageCheckError(t, e.Err)
		m.onImageChecked(t, e)
	case TaskFate:
		m.onXactStatusDone(t, e)
	case TaskWrites:
		m.onTaskDone2(t, e)
	case TaskRehearse:
		m.onDryRunDone(t, e)
	case TaskDropOther:
		if e.Err == nil {
			m.node.alternate = cluster.Upgraded{}
		}
	case TaskMakeNew:
		m.onUpgradeTargetReady(e)
	default:
	}
}

// onMaintenanceDone records what a round of maintenance found, and logs new problems.
func (m *Machine) onMaintenanceDone(t *runningTask, e Done) {
	r, n := &e.Result, &m.node
	if r.NoLocks && t.Primary {
		r.Full, r.Holder = "nobody can log in: Postgres is out of shared memory", "mostly one session holds too many locks, and the log of Postgres has its statement. "+
			"End that application, or type `pgquorum failover`"
	}
	if r.Hoard != "" && n.retentionReason == "" {
		m.log(true, "wal is kept", "", r.Hoard)
	}
	if r.Full != "" && n.connExhaustion == "" {
		m.log(true, "no new client gets in", "", r.Full+"; "+r.Holder)
	}
	if r.Barred != "" && r.Barred != n.replicationBlocker {
		m.log(true, "this node is not fit to be the primary", "", r.Barred)
	}
	n.retainedWAL, n.retentionReason, n.connExhaustion, n.connHolder, n.replicationBlocker = r.Kept, r.Hoard, r.Full, r.Holder, r.Barred
	if e.Err == nil {
		m.altered, n.noLogin = r.Altered, r.NoLogin
		m.recordSlots(t.Primary, e.Result)
		m.slots.synced = slices.DeleteFunc(slices.Clone(t.Slots), func(name string) bool { return t.Primary || slices.Contains(r.Unready, name) })
	}
	m.slots.listedAt = t.began
}
