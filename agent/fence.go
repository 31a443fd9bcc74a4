// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// promiseState is the newest epoch that this node has promised. It never helps an older one again (PROTOCOL 1.7).
type promiseState struct {
	durable  cluster.Epoch // counts for the other nodes
	inMemory cluster.Epoch // stops this node's grants at once
}

// fencedEpoch is the epoch for which this node is fenced: it helps no older one (PROTOCOL 1.9, 1.11). That is its
// durable promise, provided that nothing here can write, and that the upstream file is parked or set for a catch-up. In
// a catch-up the node streams under a name that no primary lists, so it acknowledges nothing.
func (m *Machine) fencedEpoch() cluster.Epoch {
	if (m.node.upstream.attached() != 0 && !m.catchingUp()) || m.mayWrite() || m.killing() {
		return 0
	}
	return m.promise.durable
}

// fence stops granting leases, makes the promise durable, and then ends everything that could acknowledge commits or
// write.
func (m *Machine) fence() {
	target := m.epoch()
	if m.electing() {
		m.cancelBackground(TaskCheckImage) // it would slow the failover down
		target = m.st.Election.Epoch
		m.promiseTo(target)
	}
	switch {
	case m.tasks.inForeground(TaskStartStandby) && m.node.upstream.attached() != 0: // it was started with the upstream of the old epoch
		m.killPostgres()
	case m.mayWrite():
		if m.promise.durable >= target || !m.electing() { // the old primary promises first, and then kills (5.2.a)
			m.killPostgres()
		}
	case m.pg.Running && m.tasks.foreground == nil && (m.node.upstream.attached() != 0 || !m.node.end.known()):
		m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
	case m.pg.Running && m.tasks.foreground != nil && (m.tasks.inForeground(TaskAdmit) || m.tasks.inForeground(TaskSettle)):
		m.emit(Cancel{ID: m.tasks.foreground.ID})
	}
}

// promiseTo makes a promise. It counts at once for what this node grants, and for the others once it is durable.
func (m *Machine) promiseTo(e cluster.Epoch) {
	if m.promise.inMemory < e {
		m.promise.inMemory = e
		m.emit(SavePromise{Epoch: e})
	}
}

// killPostgres kills Postgres at once, and cancels the running task.
func (m *Machine) killPostgres() {
	if m.tasks.inForeground(TaskKill) {
		return
	}
	if m.tasks.inForeground(TaskSwitchover) {
		m.handover.failOver(m, "postgres was killed during the switchover")
	}
	if m.tasks.foreground != nil {
		m.emit(Cancel{ID: m.tasks.foreground.ID})
		m.tasks.background = append(m.tasks.background, m.tasks.foreground)
		m.tasks.foreground = nil
	}
	m.node.serving, m.tasks.killSent = false, false
	m.node.end.invalidate() // a promotion may have written more: it is read again when every process is gone
	m.startTask(Task{Kind: TaskKill, Limit: 10 * time.Second})
}

// killing reports whether processes of Postgres may still be running. On the primary, this ends when the kill has
// returned: a killed process writes and acknowledges nothing, but its files must not be read before it is gone
// (PROTOCOL 4.5.b).
func (m *Machine) killing() bool {
	return m.tasks.inForeground(TaskKill) && (!m.tasks.killSent || m.st.Primary() != m.opt.Self)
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
