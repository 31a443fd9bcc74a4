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
	return slices.ContainsFunc(m.side, func(r *running) bool { return r.Kind == k })
}

// endSide cancels the tasks of a kind that run beside others.
func (m *Machine) endSide(k TaskKind) {
	for _, r := range m.side {
		if r.Kind == k {
			r.canceled = true
			m.do(Cancel{ID: r.ID})
		}
	}
}

// run starts a task. One that may change Postgres is dropped if another such task is under way: it is decided again later.
func (m *Machine) run(t Task) {
	if t.Kind.beside() || m.task == nil {
		m.start(t)
	}
}

func (m *Machine) start(t Task) {
	m.idSeq++
	t.ID, t.Epoch = m.idSeq, m.epoch()
	r := &running{Task: t, began: m.now}
	if t.Kind.beside() {
		m.side = append(m.side, r)
	} else {
		m.task, m.note = r, ""
	}
	m.do(Run{Task: t})
}

// taskDone takes the end of a task. The result of a task that was cancelled by a kill is ignored.
func (m *Machine) taskDone(e Done) {
	if e.Result.Port != 0 {
		m.opt.Port = e.Result.Port
	}
	if e.Result.NoLocks {
		m.shutOut()
	}
	if m.task != nil && m.task.ID == e.ID {
		t := m.task
		m.task, m.note = nil, ""
		m.finished(t, e)
		return
	}
	i := slices.IndexFunc(m.side, func(r *running) bool { return r.ID == e.ID })
	if i < 0 {
		return
	}
	t := m.side[i]
	m.side = slices.Delete(m.side, i, i+1)
	if t.Kind.beside() {
		m.sideDone(t, e)
	}
}

// worthTelling are the tasks that can take long.
var worthTelling = map[TaskKind]string{
	TaskInit: "the new database is made", TaskClone: "the data are copied", TaskRewind: "the data are rewound", TaskUpgrade: "the data are upgraded",
}

// succeeded takes note of how long a task took, and tells it.
func (m *Machine) succeeded(t *running) {
	n := &m.node
	if t.Kind != TaskLook && t.Kind != TaskKill {
		n.failures, n.retryAt, n.failed = 0, 0, ""
	}
	n.timings = append(n.timings, cluster.NamedDuration{Name: string(t.Kind), MS: (m.now - t.began).Milliseconds()})
	if len(n.timings) > 16 {
		n.timings = n.timings[1:]
	}
	m.log(false, "task done", m.rule, string(t.Kind)+" in "+(m.now-t.began).String())
	if what := worthTelling[t.Kind]; what != "" {
		m.tell(fmt.Sprintf("%s (%.1f s)", what, (m.now - t.began).Seconds()))
	}
}

// finished takes the result of the task that was allowed to change Postgres.
func (m *Machine) finished(t *running, e Done) {
	if m.st == nil {
		return
	}
	if e.Err != nil {
		m.taskFailed(t, e)
		return
	}
	m.succeeded(t)
	n, r := &m.node, e.Result
	switch t.Kind {
	case TaskKill:
		n.killed = true
		m.stoppedRunning()
		n.end.moved()
	case TaskStop:
		m.stoppedRunning()
		m.takeDisk(r)
	case TaskFence:
		n.fenceTook = m.now - t.began
		m.takePosition(r)
	case TaskLook, TaskInit:
		m.takeDisk(r)
		m.countLook()
	case TaskPrepare:
		m.takeDisk(r)
		n.initialized, n.base = r.System != 0, r.Base
	case TaskRecovery:
		m.pg = Facts{Running: true}
		n.ran = true
		if n.copy == copyNew {
			n.copy = copyRan
		}
	case TaskPrimary, TaskPromote:
		m.becamePrimary(t, r)
	case TaskAdmit:
		m.admitted()
	case TaskSettle:
		d, _ := m.st.ListedD()
		if t.Epoch == m.epoch() && m.st.Pending != nil && slices.Equal(t.Settings.Names, m.settings().Names) {
			n.settled = &cluster.SettleD{Epoch: t.Epoch, From: m.opt.Self, X: d, Barrier: r.Barrier}
		}
	case TaskOrder:
		n.upstream.since, n.upstream.silentAt = m.now, 0
	case TaskClone, TaskRewind:
		m.stoppedRunning()
		n.disk, n.system, n.diskTL, n.beside = cluster.DiskPresent, t.System, r.DiskTL, r.Beside
		n.end, n.misfit = endOf(r), misfit{}
		n.copy, n.ended, n.seen = copyNew, "", cluster.Position{}
		m.tablespaces = TablespacesSeen{}
	case TaskHandover, TaskCheckpoint:
		m.handoverDone(t, r)
	case TaskUpgrade:
		m.upgradeDone(r.Beside)
	case TaskInstall:
		n.floor, n.misfit, n.copy = cluster.Position{}, misfit{}, copyStreams
		m.takeDisk(r)
	default: // it runs beside others
	}
}

// becamePrimary: Postgres runs read-write, with its gate closed.
func (m *Machine) becamePrimary(t *running, r Result) {
	n := &m.node
	m.pg = Facts{Running: true, ReadWrite: true}
	n.ran, n.led = true, t.Timeline
	n.upstream.park()
	n.end.moved()
	n.flush = r.Flush // n.flushed stays: standbys may have told their positions already
	n.highestTL = max(n.highestTL, m.st.Epoch().Timeline)
	if t.Kind == TaskPromote && t.Epoch == m.epoch() {
		m.slotsPromoted()
		n.promotedHere, n.promoted = true, r
		delete(m.proposed, "promoted")
	}
	if t.Kind == TaskPrimary {
		n.checkpoint = true // recovery ended with one on this timeline
		n.promotedHere = true
	}
	m.houseAt = 0
}

// admitted: the gate is open.
func (m *Machine) admitted() {
	m.node.serving = true
	m.image.next = 0 // a new primary says what its standbys do not have
	m.statusAt = 0
	m.lead.served()
	m.do(Propose{Command: cluster.Command{Admitted: &cluster.Admitted{
		Epoch: m.epoch(), From: m.opt.Self,
		Timings: slices.Clone(m.node.timings),
	}}})
}

// takeDisk takes what was found in the data directory.
func (m *Machine) takeDisk(r Result) {
	n := &m.node
	if r.Disk != "" {
		n.disk, n.system, n.diskTL, n.beside = r.Disk, r.System, r.DiskTL, r.Beside
	}
	if r.Disk == cluster.DiskInterrupted && r.Position.Timeline != 0 { // its WAL is complete: a clone must have all of it again
		n.floor, r.Position = m.raised(r.Position), cluster.Position{}
	}
	m.takePosition(r)
}

// takePosition takes the end of WAL that was read while nothing could move it.
func (m *Machine) takePosition(r Result) {
	n := &m.node
	n.highestTL = max(n.highestTL, r.HighestTL)
	n.end = endOf(r)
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
		n.floor = m.raised(m.ownEnd(r))
		m.log(true, "foreign timeline", "", fmt.Sprintf("the data are at %s, control file on timeline %d, which no election assigned: somebody promoted this Postgres by hand",
			n.end.pos, n.diskTL))
	}
	m.checkPromotion(r)
	delete(m.proposed, "report of position")
}

// checkPromotion keeps the position from counting if a promotion has lost WAL that the elected node had reported (PROTOCOL 5.6.h). Where there is no
// other copy, this one is the best.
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
			n.floor = m.raised(e.Elected)
		}
	}
	if elected, early := m.st.BeganEarly(max(r.DiskTL, r.Position.Timeline), r.History); early {
		n.end.quality, n.floor = endForeign, m.raised(elected)
		m.log(true, "wal is missing", "", fmt.Sprintf("a promotion could not read the WAL up to %s: these data do not count any more; check the disk of the node that was promoted", elected))
	}
}

// taskFailed decides what follows from the failure of a task that was allowed to change Postgres.
func (m *Machine) taskFailed(t *running, e Done) {
	n := &m.node
	// The end of a WAL receiver can take longer than a fence waits. The next fence finds that it has ended.
	slow := t.Kind == TaskFence && n.failures == 0
	m.log(!slow, "task failed", m.rule, string(t.Kind)+": "+e.Err.Error())
	m.note = ""
	if !slow {
		n.failed = inWords[t.Kind] + ": " + e.Err.Error()
	}
	if e.Result.Ended.Why != "" {
		n.endedBy(e.Result.Ended)
	}
	m.backoff()
	switch t.Kind {
	case TaskInit:
		n.initFailed, n.failed, n.retryAt = e.Err.Error(), "", 0 // it is not run again, and rule R115 says why
		n.lookAgain()
	case TaskKill: // nothing else may happen before it has worked
		n.trouble = n.failed
		m.start(Task{Kind: TaskKill, Limit: t.Limit})
	case TaskPromote, TaskPrimary:
		if t.Epoch == m.epoch() {
			m.promiseTo(m.epoch() + 1)
			n.promoteTried = true
			m.decision.Why = n.failed
			n.down = &cluster.PgDown{Epoch: t.Epoch, Why: n.failed, Cause: cluster.CausePgDown}
		}
		m.pg.Running, m.pg.ReadWrite = true, true // processes may be left
		m.kill()
	case TaskRecovery:
		if errors.Is(e.Err, ErrNeedsWAL) {
			n.copy = copyNew // as such a one, it gets its upstream before it starts
		}
		m.pg.Running = true // processes may be left
		m.kill()
	case TaskFence: // it is tried again
		n.fenceTook = m.now - t.began
		n.end.moved()
	case TaskOrder:
		n.upstream.fail()
		n.end.moved()
		if errors.Is(e.Err, ErrHalfStarted) {
			m.pg.Running = true
			m.kill()
		}
	case TaskRewind:
		if t.Epoch == m.epoch() && (!errors.Is(e.Err, ErrSourceAway) || n.failures > rewindTries) {
			n.noRewind = !m.opt.Rejoin.NoClone // without a clone, all that is left is to try again
		}
		n.lookAgain()
	case TaskClone, TaskPrepare, TaskLook:
		n.cloneFailed = t.Kind == TaskClone && !n.cloneFailed
		n.notCloned, n.crowded = t.Kind == TaskClone, errors.Is(e.Err, ErrOldDataKept) || errors.Is(e.Err, ErrNoRoom)
		n.lookAgain()
	case TaskHandover, TaskCheckpoint:
		m.handoverFailed(e.Err)
	case TaskStop:
		m.kill()
	case TaskUpgrade:
		n.notUpgraded, n.lastUpgrade = e.Err.Error(), e.Err.Error()
		n.lookAgain()
		m.pg.Running = true // it may not have been stopped yet
		m.kill()
	case TaskInstall:
		n.lookAgain()
	case TaskAdmit, TaskSettle:
	default: // it runs beside others
	}
}

// sideDone takes the end of a task that ran beside others.
func (m *Machine) sideDone(t *running, e Done) {
	if e.Err != nil && !t.canceled && t.Kind != TaskWatchFlush {
		m.log(t.Kind != TaskCompare, "task failed", "", string(t.Kind)+": "+e.Err.Error()) // Postgres may just be starting: it compares again
	}
	switch t.Kind {
	case TaskCheckAttach:
		m.attachChecked(t, e)
	case TaskFirstChkpt:
		m.node.checkpoint = e.Err == nil && t.Epoch == m.epoch()
		m.statusAt = 0
	case TaskConfirmClone:
		if e.Err == nil && !m.node.copying() {
			m.node.copy = copyConfirmed
		}
	case TaskKeepHouse:
		m.houseKept(t, e)
	case TaskCloseGate, TaskOpenGate:
		m.gateMoved(t, e)
	case TaskCompare:
		m.looked(t, e.Err)
		m.compared(t, e)
	case TaskFate:
		m.fateKnown(t, e)
	case TaskWrites:
		m.writesDone(t, e)
	case TaskRehearse:
		m.rehearsed(t, e)
	case TaskDropOther:
		if e.Err == nil {
			m.node.beside = cluster.Upgraded{}
		}
	case TaskMakeNew:
		m.newMade(e)
	default:
	}
}

// houseKept takes what a round of housekeeping has found, and logs the trouble that is new.
func (m *Machine) houseKept(t *running, e Done) {
	r, n := &e.Result, &m.node
	if r.NoLocks && t.Primary {
		r.Full, r.Holder = "nobody can log in: Postgres is out of shared memory", "mostly one session holds too many locks, and the log of Postgres has its statement. "+
			"End that application, or type `pgquorum failover`"
	}
	if r.Hoard != "" && n.hoard == "" {
		m.log(true, "wal is kept", "", r.Hoard)
	}
	if r.Full != "" && n.full == "" {
		m.log(true, "no new client gets in", "", r.Full+"; "+r.Holder)
	}
	if r.Barred != "" && r.Barred != n.barred {
		m.log(true, "this node is not fit to be the primary", "", r.Barred)
	}
	n.kept, n.hoard, n.full, n.holder, n.barred = r.Kept, r.Hoard, r.Full, r.Holder, r.Barred
	if e.Err == nil {
		m.altered, n.noLogin = r.Altered, r.NoLogin
		m.slotsSeen(t.Primary, e.Result)
		m.slots.synced = slices.DeleteFunc(slices.Clone(t.Slots), func(name string) bool { return t.Primary || slices.Contains(r.Unready, name) })
	}
	m.slots.listedAt = t.began
}
