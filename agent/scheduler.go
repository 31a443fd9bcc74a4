// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	minRetryDelay = 200 * time.Millisecond // after a failed task
	maxRetryDelay = 10 * time.Second       // after several
)

// taskState is the tasks that have been started and have not ended.
type taskState struct {
	foreground *runningTask   // the only one that may change Postgres
	background []*runningTask // the others, and cancelled foreground tasks that have not ended yet
	lastID     uint64
	note       string           // progress of the foreground task
	timeouts   map[TaskKind]int // since the last success of that kind
	killSent   bool             // the foreground task is a TaskKill that has signalled every process, and waits for them to exit
}

// inForeground reports whether the foreground task is of this kind.
func (s *taskState) inForeground(k TaskKind) bool {
	return s.foreground != nil && s.foreground.Kind == k
}

// inBackground reports whether a background task of this kind is running.
func (s *taskState) inBackground(k TaskKind) bool {
	return slices.ContainsFunc(s.background, func(r *runningTask) bool { return r.Kind == k })
}

// retryState is the recent outcome of tasks.
type retryState struct {
	failures int           // consecutive ones
	retryAt  time.Duration // the node table's decisions wait until then
}

// backoff counts a failure, and doubles the delay before the next attempt.
func (r *retryState) backoff(now time.Duration) {
	r.failures++
	r.retryAt = now + min(minRetryDelay<<min(r.failures-1, 10), maxRetryDelay)
}

// runningTask is a task that has been started.
type runningTask struct {
	Task
	began    time.Duration
	canceled bool // by this node, so its error is not a failure
}

// runTask starts a task. A foreground task is dropped if another one is running: it is decided again later.
func (m *Machine) runTask(t Task) {
	if t.Kind.isBackground() || m.tasks.foreground == nil {
		m.startTask(t)
	}
}

func (m *Machine) startTask(t Task) {
	m.tasks.lastID++
	t.ID, t.Epoch, t.Limit = m.tasks.lastID, m.epoch(), m.taskLimit(t)
	r := &runningTask{Task: t, began: m.now}
	if t.Kind == TaskStartStandby || t.Kind == TaskStartPrimary {
		m.restart.recordStart(m.applied)
	}
	if t.Kind.isBackground() {
		m.tasks.background = append(m.tasks.background, r)
	} else {
		m.tasks.foreground, m.tasks.note = r, ""
	}
	m.emit(Run{Task: t})
}

// cancelBackground cancels the background tasks of a kind.
func (m *Machine) cancelBackground(k TaskKind) {
	for _, r := range m.tasks.background {
		if r.Kind == k {
			r.canceled = true
			m.emit(Cancel{ID: r.ID})
		}
	}
}

// onProgress records a task's progress. Once an image check has begun to check indexes, their order counts as
// unverified.
func (m *Machine) onProgress(e Progress) {
	if slices.ContainsFunc(m.tasks.background, func(r *runningTask) bool { return r.ID == e.ID && r.Kind == TaskRestore }) {
		m.upgrade.restoreNote = e.Note
		return
	}
	i := slices.IndexFunc(m.tasks.background, func(r *runningTask) bool { return r.ID == e.ID && r.Kind == TaskCheckImage })
	if i < 0 {
		m.tasks.note = e.Note
		if m.tasks.inForeground(TaskCheckpoint) {
			m.extendStop()
		}
		if m.tasks.inForeground(TaskClone) { // it makes progress, so its last failure is obsolete
			m.node.taskFailure, m.node.cloneLacksSpace = "", false
			m.node.trouble = m.failures()
		}
		return
	}
	d := &m.image
	if d.progress == "" {
		d.took = m.now - m.tasks.background[i].began
	}
	d.progress = e.Note
	if m.tasks.background[i].Rebuild { // which says nothing about collations
		return
	}
	if d.indexCheck == cluster.IndexCheckNotNeeded || d.indexCheck == cluster.IndexCheckUnavailable {
		d.indexCheck = cluster.IndexCheckPending
	}
}

// onTaskDone handles the end of a task. The result of a task that a kill has cancelled is ignored.
func (m *Machine) onTaskDone(e Done) {
	if e.Result.Port != 0 {
		m.opt.Port = e.Result.Port
	}
	if e.Result.NoLocks {
		m.blockReaders()
	}
	if m.tasks.foreground != nil && m.tasks.foreground.ID == e.ID {
		t := m.tasks.foreground
		m.tasks.foreground, m.tasks.note = nil, ""
		m.countTimeout(t, e.Err)
		if t.Kind == TaskFence {
			m.measureFence(t.began, e.Err == nil)
		}
		m.onForegroundDone(t, e)
		return
	}
	i := slices.IndexFunc(m.tasks.background, func(r *runningTask) bool { return r.ID == e.ID })
	if i < 0 {
		return
	}
	t := m.tasks.background[i]
	m.tasks.background = slices.Delete(m.tasks.background, i, i+1)
	if t.Kind.isBackground() {
		m.countTimeout(t, e.Err)
		m.onBackgroundDone(t, e)
	}
}

// longTaskMessages are logged when a task that can take long has succeeded.
var longTaskMessages = map[TaskKind]string{
	TaskInit: "the new database is initialised", TaskClone: "the data is copied", TaskRewind: "the data is rewound", TaskUpgrade: "the data is upgraded",
}

// recordSuccess resets the retry delay, and logs the task's duration.
func (m *Machine) recordSuccess(t *runningTask) {
	n := &m.node
	if t.Kind != TaskInspect && t.Kind != TaskKill {
		n.failures, n.retryAt, n.taskFailure = 0, 0, ""
	}
	m.log(false, "task done", m.decision.rule, string(t.Kind)+" in "+(m.now-t.began).String())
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
	case TaskInspect, TaskInit:
		m.recordDataDir(r)
		m.countWALRead()
	case TaskPrepare:
		m.recordDataDir(r)
		n.initialized, n.base = r.System != 0, r.Base
	case TaskStartStandby:
		m.pg = Facts{Running: true}
		n.ran = true
		if n.copy == copyNew {
			n.copy = copyRan
		}
	case TaskStartPrimary, TaskPromote:
		m.onReadWrite(t, r)
	case TaskAdmit:
		m.onAdmitted()
	case TaskSettle:
		d, _ := m.st.ListedD()
		if t.Epoch == m.epoch() && m.st.Pending != nil && t.Settings.listsAs(m.settings()) {
			n.settled = &cluster.SettleD{Epoch: t.Epoch, From: m.opt.Self, X: d, Barrier: r.Barrier}
		}
	case TaskSetUpstream:
		n.upstream.since, n.upstream.silentAt = m.now, 0
	case TaskClone, TaskRewind:
		m.resetRunState()
		n.disk, n.system, n.diskTL, n.alternate = cluster.DiskPresent, t.System, r.DiskTL, r.Beside
		n.end, n.incompatibility, n.continuity = walEndOf(r), incompatibility{}, continuity{}
		n.copy, n.exitReason, n.sentFlush = copyNew, "", cluster.Position{}
		m.tablespaces = TablespacesSeen{}
		if t.Kind == TaskClone {
			n.clones++
			m.scrub.cloned(t.Repair)
		}
	case TaskSwitchover, TaskCheckpoint:
		m.handover.onTaskDone(m, t, r)
	case TaskUpgrade:
		m.onUpgradeDone(r.Beside)
	case TaskInstall:
		n.floor, n.incompatibility, n.copy = cluster.Position{}, incompatibility{}, copyStreams
		m.scrub.cloned(false)
		m.recordDataDir(r)
	default: // a background task
	}
}

// onForegroundFailed decides what follows from the failure of the foreground task.
func (m *Machine) onForegroundFailed(t *runningTask, e Done) {
	n := &m.node
	// The end of a WAL receiver can take longer than a fence waits. The next fence finds that it has ended.
	slow := t.Kind == TaskFence && n.failures == 0
	m.log(!slow, "task failed", m.decision.rule, string(t.Kind)+": "+e.Err.Error())
	m.tasks.note = ""
	if !slow {
		n.taskFailure = taskDescriptions[t.Kind] + ": " + e.Err.Error()
	}
	if e.Result.Ended.Why != "" {
		n.recordExit(e.Result.Ended)
	}
	m.node.backoff(m.now)
	switch t.Kind {
	case TaskInit:
		n.initFailed, n.taskFailure, n.retryAt = e.Err.Error(), "", 0 // it is not run again, and rule R115 reports why
		n.requireInspection()
	case TaskKill: // nothing else may happen before it has worked
		n.trouble = m.failures()
		slices.Reverse(n.trouble)
		m.startTask(Task{Kind: TaskKill, Limit: t.Limit})
	case TaskPromote, TaskStartPrimary:
		if t.Epoch == m.epoch() {
			m.promiseTo(m.epoch() + 1)
			n.promoteTried = true
			m.decision.Why = n.taskFailure
			n.down = &cluster.PgDown{Epoch: t.Epoch, Why: n.taskFailure, Cause: cluster.CausePgDown}
		}
		m.pg.Running, m.pg.ReadWrite = true, true // processes may be left
		m.killPostgres()
	case TaskStartStandby:
		if errors.Is(e.Err, ErrNeedsWAL) {
			n.copy = copyNew // like a new clone, it gets its upstream before it starts
		}
		m.pg.Running = true // processes may be left
		m.killPostgres()
	case TaskFence: // it is tried again
		n.fenceTook = m.now - t.began
		n.end.invalidate()
	case TaskSetUpstream:
		n.upstream.fail()
		n.end.invalidate()
		if errors.Is(e.Err, ErrHalfStarted) {
			m.pg.Running = true
			m.killPostgres()
		}
	case TaskRewind:
		n.rewindBlocked = errors.Is(e.Err, ErrFileAccess)
		if t.Epoch == m.epoch() && !retriesRewind(e.Err, n.failures, n.notCloned) {
			n.noRewind = !m.opt.Rejoin.NoClone // without a clone, all that is left is to try again
		}
		n.requireInspection()
	case TaskClone, TaskPrepare, TaskInspect:
		n.noRewind = n.noRewind && (t.Kind != TaskClone || !n.rewindBlocked || errors.Is(e.Err, ErrOldDataKept))
		n.cloneFailed = t.Kind == TaskClone && !n.cloneFailed
		n.notCloned, n.cloneLacksSpace = t.Kind == TaskClone, errors.Is(e.Err, ErrOldDataKept) || errors.Is(e.Err, ErrNoSpace)
		if t.Repair {
			m.onRepairFailed(e.Err)
		}
		n.requireInspection()
	case TaskSwitchover, TaskCheckpoint:
		m.handover.onTaskFailed(m, e.Err)
	case TaskStop:
		m.killPostgres()
	case TaskUpgrade:
		n.notUpgraded, n.upgradeError = e.Err.Error(), e.Err.Error()
		if e.Result.Untouched {
			return
		}
		n.requireInspection()
		m.pg.Running = true // it may not have been stopped yet
		m.killPostgres()
	case TaskInstall:
		n.requireInspection()
	case TaskAdmit, TaskSettle:
	default: // a background task
	}
}

// onBackgroundDone passes the result of a background task to its job.
func (m *Machine) onBackgroundDone(t *runningTask, e Done) {
	m.countBackgroundFailure(t, e.Err)
	if e.Err != nil && !t.canceled && t.Kind != TaskWatchFlush && t.Kind != TaskCheckAlternate {
		m.log(t.Kind != TaskCheckImage && t.Kind != TaskProbeCommits, "task failed", "", string(t.Kind)+": "+e.Err.Error()) // Postgres may just be starting: it compares again
	}
	switch t.Kind {
	case TaskCheckAttach:
		m.onAttachChecked(t, e)
	case TaskFirstCheckpoint:
		m.node.hasCheckpoint = e.Err == nil && t.Epoch == m.epoch()
		m.status.expedite()
	case TaskConfirmClone:
		if e.Err == nil && !m.node.copying() {
			m.node.copy = copyConfirmed
		}
	case TaskMaintenance:
		m.onMaintenanceDone(t, e)
	case TaskCloseGate, TaskOpenGate:
		m.onGateDone(t, e)
	case TaskCheckImage:
		m.recordImageCheckError(t, e.Err)
		m.onImageChecked(t, e)
	case TaskProbeCommits:
		m.onCommitsProbed(t, e)
	case TaskMarkWAL:
		m.node.continuity.onMarked(t, e)
	case TaskMeasure:
		m.speed.onMeasured(m, e)
	case TaskAnalyze:
		m.node.analyzed = e.Err == nil && t.Epoch == m.epoch()
	case TaskKeys:
		m.onKeysDone(t, e)
	case TaskXactStatus:
		m.onXactStatusDone(t, e)
	case TaskSetReadOnly:
		m.readOnly.recordResult(t, e, m.now)
	case TaskDryRunUpgrade:
		m.onDryRunDone(t, e)
	case TaskRestore:
		m.onRestoreDone(t, e)
	case TaskCheckAlternate:
		m.onRollbackCopyChecked(t, e)
	case TaskDropAlternate:
		if e.Err == nil {
			m.node.alternate = cluster.Upgraded{}
		}
	case TaskInitUpgradeTarget:
		m.onUpgradeTargetReady(e)
	default:
	}
}
