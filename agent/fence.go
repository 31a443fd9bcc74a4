// SPDX-License-Identifier: Apache-2.0

package agent

// An election compares how much WAL each node has. That is safe only if no node helps the old primary to commit after it
// has reported, or the winner could lack that commit. So each node first fences the old epoch, for good (PROTOCOL 5.2):
//
//  1. It promises the next epoch. That stops its lease grants at once, and is then made durable.
//  2. The old primary kills Postgres. A standby points its upstream file at nothing ("parks" it), and waits for the exit
//     of its WAL receiver, which is what acknowledges commits.
//  3. It reads where its WAL ends, which cannot move any more.
//
// A primary is killed, not shut down: a shutdown can hang, and backends can outlive their postmaster.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// promiseState is the newest epoch that this node has promised. It never helps an older one again (PROTOCOL 1.7). Both
// fields only grow, and durable is never above inMemory.
type promiseState struct {
	durable  cluster.Epoch // is on disk, so it may be reported to other nodes
	inMemory cluster.Epoch // stops this node's grants at once
}

// fencedEpoch is the epoch for which this node is fenced: it helps no older one (PROTOCOL 1.9, 1.11). That is its
// durable promise, or zero while Postgres could still write or acknowledge commits.
func (m *Machine) fencedEpoch() cluster.Epoch {
	// In a catch-up the node streams under a name that no primary lists, so it acknowledges nothing.
	mayAcknowledge := m.node.upstream.attached() != 0 && !m.catchingUp()
	if mayAcknowledge || m.mayWrite() || m.killing() {
		return 0
	}
	return m.promise.durable
}

// fence takes the next step of a fence. The node table asks for it again and again until the fence is complete: in an
// election, and also when Postgres still works for an epoch that has ended.
func (m *Machine) fence() {
	target := m.epoch()
	if m.electing() {
		m.cancelBackground(TaskCheckImage) // it would slow the failover down
		target = m.st.Election.Epoch
		m.promiseTo(target)
	}
	hasUpstream := m.node.upstream.attached() != 0
	switch {
	case m.tasks.inForeground(TaskStartStandby) && hasUpstream: // it was started with the upstream of the old epoch
		m.killPostgres()
	case m.mayWrite():
		// The old primary stores its promise first, and then kills (PROTOCOL 5.2.a).
		awaitsPromise := m.electing() && m.promise.durable < target
		if !awaitsPromise {
			m.killPostgres()
		}
	case !m.pg.Running: // there is no WAL receiver to end
	case m.tasks.foreground == nil:
		if hasUpstream || !m.node.end.known() {
			m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
		}
	case m.tasks.inForeground(TaskAdmit), m.tasks.inForeground(TaskSettle): // they serve the old epoch, and are in the way
		m.emit(Cancel{ID: m.tasks.foreground.ID})
	}
}

// onFenced records the end of WAL of a standby whose WAL receivers have ended.
func (m *Machine) onFenced(t *runningTask, r Result) {
	m.node.fenceTook = m.now - t.began
	m.recordWALEnd(r)
}

// onFenceFailed forgets the end of WAL, because a WAL receiver may still move it. That causes another attempt.
func (m *Machine) onFenceFailed(t *runningTask) {
	m.node.fenceTook = m.now - t.began
	m.node.end.invalidate()
}

// promiseTo makes a promise. It counts at once for what this node grants, and for the others once it is durable.
func (m *Machine) promiseTo(e cluster.Epoch) {
	if m.promise.inMemory < e {
		m.promise.inMemory = e
		m.emit(SavePromise{Epoch: e})
	}
}

// killPostgres kills Postgres at once. The kill does not wait for the foreground task, but takes its place.
func (m *Machine) killPostgres() {
	if m.tasks.inForeground(TaskKill) {
		return
	}
	if m.tasks.inForeground(TaskSwitchover) {
		m.handover.failOver(m, "postgres was killed during the switchover")
	}
	if m.tasks.inForeground(TaskCopyUnlogged) {
		m.handover.onCopyFailed(m)
	}
	if displaced := m.tasks.foreground; displaced != nil { // its Done still comes, and is ignored
		m.emit(Cancel{ID: displaced.ID})
		m.tasks.background = append(m.tasks.background, displaced)
		m.tasks.foreground = nil
	}
	m.node.serving = false
	m.node.end.invalidate() // a promotion may have written more: it is read again when every process is gone
	m.tasks.killSent = false
	m.startTask(Task{Kind: TaskKill, Limit: 10 * time.Second})
}

// killing reports whether a kill is under way for which a fence has to wait. The primary waits only until every process
// has been signalled: a killed process writes and acknowledges nothing, but may take long to exit. Its files are still
// not read before the task has ended (PROTOCOL 4.5.b).
func (m *Machine) killing() bool {
	if !m.tasks.inForeground(TaskKill) {
		return false
	}
	signalSuffices := m.tasks.killSent && m.st.Primary() == m.opt.Self
	return !signalSuffices
}

// onKillSent records that the running kill has signalled every process.
func (m *Machine) onKillSent(e Killed) {
	m.tasks.killSent = m.tasks.inForeground(TaskKill) && m.tasks.foreground.ID == e.ID
}

// onKillDone records that no process of Postgres is left.
func (m *Machine) onKillDone() {
	m.node.killed = true
	m.resetRunState()
	m.node.end.invalidate()
}

// onKillFailed kills again without a delay: nothing else may happen before a kill has worked.
func (m *Machine) onKillFailed(t *runningTask) {
	m.node.trouble = m.failures()
	slices.Reverse(m.node.trouble) // the status names the failed kill first, and then any exit of Postgres
	m.startTask(Task{Kind: TaskKill, Limit: t.Limit})
}
