// SPDX-License-Identifier: Apache-2.0

package agent

// A Machine never blocks, so all work on Postgres is done in tasks: the machine emits Run, the shell does the work, and
// a Done event brings the result. This file keeps the list of running tasks, and passes each result to the job that
// started the task. What a result means is decided in that job's file.
//
// At most one task runs in the foreground. Only that one starts, stops or promotes Postgres or replaces its data, so two
// such changes never interleave. Any number of background tasks run beside it. A failed foreground task is not simply
// run again: after a delay, the node table (cluster.NodeTable) decides again from what is known by then.

import (
	"fmt"
	"slices"
	"time"
)

const (
	minRetryDelay = 200 * time.Millisecond // after a failed task
	maxRetryDelay = 10 * time.Second       // after several
)

// taskState is the tasks that have been started and have not ended.
type taskState struct {
	foreground *runningTask // nil: none is running
	// background also holds the foreground tasks that a kill has displaced, until their Done arrives.
	background []*runningTask

	lastID   uint64           // of the task that was started last
	note     string           // the latest progress of the foreground task, or of an upgrade's dry run
	timeouts map[TaskKind]int // how many tasks of a kind have used up their time since the last one succeeded
	// killSent is set once a TaskKill has signalled every process, and only waits for them to exit. It means something
	// only while that task is in the foreground.
	killSent bool
}

// inForeground reports whether the foreground task is of this kind.
func (s *taskState) inForeground(k TaskKind) bool {
	return s.foreground != nil && s.foreground.Kind == k
}

// inBackground reports whether a background task of this kind is running.
func (s *taskState) inBackground(k TaskKind) bool {
	return slices.ContainsFunc(s.background, func(r *runningTask) bool { return r.Kind == k })
}

// findBackground returns the background task with this ID if it is of this kind, or nil.
func (s *taskState) findBackground(id uint64, k TaskKind) *runningTask {
	for _, r := range s.background {
		if r.ID == id && r.Kind == k {
			return r
		}
	}
	return nil
}

// retryState slows the node down while its foreground tasks keep failing, or Postgres keeps exiting.
type retryState struct {
	failures int           // since the last task that counts as a success: see recordSuccess
	retryAt  time.Duration // until then, the node table's decisions wait, except those to fence or to resign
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

// startTask hands a task to the shell. For a foreground task, the caller has made sure that no other one runs.
func (m *Machine) startTask(t Task) {
	m.tasks.lastID++
	t.ID = m.tasks.lastID
	t.Epoch = m.epoch() // the result may arrive in a later epoch, for which it may not count
	t.Limit = m.taskLimit(t)
	if t.Kind == TaskStartStandby || t.Kind == TaskStartPrimary {
		// Any start of Postgres counts as this node's turn in a rolling restart.
		m.restart.recordStart()
	}
	r := &runningTask{Task: t, began: m.now}
	if t.Kind.isBackground() {
		m.tasks.background = append(m.tasks.background, r)
	} else {
		m.tasks.foreground = r
		m.tasks.note = ""
	}
	m.emit(Run{Task: t})
}

// cancelBackground cancels the background tasks of a kind. They stay in the list until their Done arrives.
func (m *Machine) cancelBackground(k TaskKind) {
	for _, r := range m.tasks.background {
		if r.Kind == k {
			m.cancelTask(r)
		}
	}
}

// cancelTask ends a task early, and notes that its error will be no failure.
func (m *Machine) cancelTask(t *runningTask) {
	t.canceled = true
	m.emit(Cancel{ID: t.ID})
}

// onProgress passes a task's progress to its job.
func (m *Machine) onProgress(e Progress) {
	if m.tasks.findBackground(e.ID, TaskRestore) != nil {
		m.upgrade.restoreNote = e.Note
		return
	}
	if t := m.tasks.findBackground(e.ID, TaskCheckImage); t != nil {
		m.image.recordProgress(t, e.Note)
		return
	}
	m.tasks.note = e.Note
	if m.tasks.inForeground(TaskCheckpoint) {
		m.extendStop() // a planned stop does not cut short a switchover that advances
	}
	if m.tasks.inForeground(TaskClone) {
		m.onCloneAdvanced()
	}
}

// onTaskDone takes a task off the list, and passes its result on.
func (m *Machine) onTaskDone(e Done) {
	// Tasks of many kinds can find out these two things.
	if e.Result.Port != 0 {
		m.opt.Port = e.Result.Port
	}
	if e.Result.NoLocks {
		// The lock table is full, so a standby turns its readers away for a while.
		m.blockReaders()
	}

	if t := m.tasks.foreground; t != nil && t.ID == e.ID {
		m.tasks.foreground = nil
		m.tasks.note = ""
		m.countTimeout(t, e.Err)
		if t.Kind == TaskFence {
			// A fence disconnects a standby from its primary. Its duration shows whether this machine is overloaded.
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
	displacedByKill := !t.Kind.isBackground()
	if displacedByKill { // what it has found may not be true any more
		return
	}
	m.countTimeout(t, e.Err)
	m.onBackgroundDone(t, e)
}

// longTaskMessages are logged when a task that can take long has succeeded.
var longTaskMessages = map[TaskKind]string{
	TaskInit:    "the new database is initialised",
	TaskClone:   "the data is copied",
	TaskRewind:  "the data is rewound",
	TaskUpgrade: "the data is upgraded",
}

// recordSuccess ends the delay that earlier failures have caused, and logs the duration of a foreground task.
func (m *Machine) recordSuccess(t *runningTask) {
	// These two run between the attempts at a task that keeps failing. If they counted, the delay would never grow.
	cleansUp := t.Kind == TaskInspect || t.Kind == TaskKill
	if !cleansUp {
		m.node.retryState = retryState{}
		m.node.taskFailure = ""
	}
	took := m.now - t.began
	m.log(false, "task done", m.decision.rule, string(t.Kind)+" in "+took.String())
	if what := longTaskMessages[t.Kind]; what != "" {
		m.logInfo(fmt.Sprintf("%s (%.1f s)", what, took.Seconds()))
	}
}

// recordFailure reports the failure of a foreground task, and delays the next decision.
func (m *Machine) recordFailure(t *runningTask, e Done) {
	n := &m.node
	// The end of a WAL receiver can take longer than a fence waits. The next fence finds that it has ended, so a first
	// failure is nothing for the operator.
	harmless := t.Kind == TaskFence && n.failures == 0
	m.log(!harmless, "task failed", m.decision.rule, string(t.Kind)+": "+e.Err.Error())
	m.tasks.note = ""
	if !harmless {
		n.taskFailure = taskDescriptions[t.Kind] + ": " + e.Err.Error()
	}
	if e.Result.Ended.Why != "" { // Postgres has exited during the task
		n.recordExit(e.Result.Ended)
	}
	n.backoff(m.now)
}

// onForegroundDone passes the result of the foreground task to its job.
func (m *Machine) onForegroundDone(t *runningTask, e Done) {
	if m.st == nil {
		return
	}
	if t.Kind == TaskCheckpoint && t.canceled {
		m.handover.onCheckpointCanceled(m)
		return
	}
	if e.Err != nil {
		m.onForegroundFailed(t, e)
		return
	}
	m.recordSuccess(t)
	r := e.Result
	switch t.Kind {
	case TaskKill:
		m.onKillDone()
	case TaskStop:
		m.onStopped(r)
	case TaskFence:
		m.onFenced(t, r)
	case TaskInspect, TaskInit:
		m.onInspected(r)
	case TaskPrepare:
		m.onPrepared(r)
	case TaskStartStandby:
		m.onStandbyStarted()
	case TaskStartPrimary, TaskPromote:
		m.onReadWrite(t, r)
	case TaskAdmit:
		m.onAdmitted()
		m.image.stale.onAdmitted(&r)
	case TaskSettle:
		m.onSettled(t, r)
	case TaskSetUpstream:
		m.onUpstreamSet()
	case TaskClone, TaskRewind:
		m.onDataReplaced(t, r)
	case TaskSwitchover, TaskCheckpoint:
		m.handover.onTaskDone(m, t, r)
	case TaskCopyUnlogged:
		m.handover.onCopyEnded(m)
	case TaskUpgrade:
		m.onUpgradeDone(r.Beside)
	case TaskInstall:
		m.onAlternateInstalled(r)
	default: // a background task
	}
}

// onForegroundFailed passes the failure of the foreground task to its job.
func (m *Machine) onForegroundFailed(t *runningTask, e Done) {
	m.recordFailure(t, e)
	switch t.Kind {
	case TaskKill:
		m.onKillFailed(t)
	case TaskStop:
		m.killPostgres()
	case TaskFence:
		m.onFenceFailed(t)
	case TaskInit:
		m.onInitFailed(e.Err)
	case TaskInspect, TaskPrepare:
		m.onInspectionFailed(e.Err)
	case TaskStartStandby:
		m.onStandbyStartFailed(e.Err)
	case TaskStartPrimary, TaskPromote:
		m.onReadWriteFailed(t)
	case TaskAdmit, TaskSettle: // the node table asks for them again
	case TaskSetUpstream:
		m.onSetUpstreamFailed(e.Err)
	case TaskClone:
		m.onCloneFailed(t, e.Err)
	case TaskRewind:
		m.onRewindFailed(t, e.Err)
	case TaskSwitchover, TaskCheckpoint:
		m.handover.onTaskFailed(m, e.Err)
	case TaskCopyUnlogged:
		m.handover.onCopyFailed(m)
	case TaskUpgrade:
		m.onUpgradeTaskFailed(e)
	case TaskInstall:
		m.node.requireInspection()
	default: // a background task
	}
}

// onBackgroundDone passes the result of a background task to its job, whether it has succeeded or not.
func (m *Machine) onBackgroundDone(t *runningTask, e Done) {
	m.countBackgroundFailure(t, e.Err)
	if e.Err != nil && !t.canceled {
		m.logBackgroundFailure(t.Kind, e.Err)
	}
	switch t.Kind {
	case TaskCheckAttach:
		m.onAttachChecked(t, e)
	case TaskFirstCheckpoint:
		m.onFirstCheckpointDone(t, e)
	case TaskConfirmClone:
		m.onCloneConfirmed(e)
	case TaskMaintenance:
		m.onMaintenanceDone(t, e)
	case TaskCloseGate, TaskOpenGate:
		m.onGateDone(t, e)
	case TaskCheckImage:
		m.image.onTaskDone(t, e)
	case TaskProbeCommits:
		m.onCommitsProbed(t, e)
	case TaskMarkWAL:
		m.node.continuity.onMarked(t, e)
	case TaskMeasure:
		m.speed.onMeasured(e)
	case TaskAnalyze:
		m.onAnalyzed(t, e)
	case TaskKeys:
		m.keys.onTaskDone(t, e)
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
		m.onAlternateDropped(e)
	case TaskInitUpgradeTarget:
		m.onUpgradeTargetReady(e)
	default: // the others have no result: their effect shows in later observations
	}
}

// logBackgroundFailure warns of a failed background task, unless such failures are normal or reported elsewhere.
func (m *Machine) logBackgroundFailure(k TaskKind, err error) {
	switch k {
	case TaskWatchFlush: // it runs until it fails
	case TaskCheckAlternate: // its job logs each new defect once
	case TaskCheckImage, TaskProbeCommits: // Postgres may just be starting or stopping, and they run again
		m.log(false, "task failed", "", string(k)+": "+err.Error())
	default:
		m.log(true, "task failed", "", string(k)+": "+err.Error())
	}
}
