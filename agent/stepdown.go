// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stepDownState is how far a primary is in giving up its epoch.
type stepDownState struct {
	leaseLost      time.Duration   // when Postgres was killed because the lease expired; zero: it was not, or has restarted
	shutdownAt     time.Duration   // when somebody else began to shut Postgres down; zero: nobody did, or it has restarted
	stoppedInPlace bool            // Postgres was stopped for a restart in this epoch, and has not been started since
	killed         bool            // a kill of Postgres has returned
	down           *cluster.PgDown // why this primary steps down; Killed: it has done so
	downAt         time.Duration   // when that was last sent to the raft leader
}

// gaveUp reports whether this primary has stepped down, as opposed to only having a reason to.
func (s *stepDownState) gaveUp() bool { return s.down != nil && s.down.Killed }

// stepDownReason reports why this primary gives up, for the history.
func (m *Machine) stepDownReason() string {
	switch {
	case m.node.oomKilled && m.node.exitReason != "":
		return cluster.OutOfMemory
	case m.node.leaseLost != 0:
		return cluster.LostLease
	case !m.node.ran:
		return cluster.StartedAgain + m.decision.Why
	}
	return m.decision.Why
}

// stepDown ends the epoch of this primary. It promises, kills Postgres, and then reports to the raft leader (5.1.b).
func (m *Machine) stepDown() {
	n := &m.node
	m.promiseTo(m.epoch() + 1)
	if m.mayWrite() || (m.pg.Running && !n.killed) {
		m.killPostgres()
		return
	}
	if m.promise.durable <= m.epoch() {
		return // the promise is not durable yet
	}
	n.killed, n.down.Killed, n.downAt = true, true, 0
	m.log(n.down.Cause != cluster.CauseSwitchover, "stepping down as primary", m.decision.rule, n.down.Why)
	m.reportPrimaryDown()
}

// reportPrimaryDown reports to the raft leader that this primary has stepped down, and repeats that until the election
// is open.
func (m *Machine) reportPrimaryDown() {
	n := &m.node
	if n.gaveUp() && !m.electing() && m.dueSince(&n.downAt, statusInterval) {
		m.sendPrimaryDown()
	}
}

func (m *Machine) sendPrimaryDown() {
	n := &m.node
	down := *n.down
	if since := cmp.Or(m.handover.heldSince(down.Epoch), n.shutdownAt, n.leaseLost); since != 0 {
		down.ForMS = (m.now - since).Milliseconds()
	}
	if m.isRaftLeader() {
		m.leader.recordPrimaryDown(&down)
	}
	m.send(m.raftLeader, cluster.Envelope{PgDown: &down})
}
