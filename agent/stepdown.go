// SPDX-License-Identifier: Apache-2.0

package agent

// A primary that cannot go on, or is to hand over, ends its epoch itself. The others can then elect a successor without
// waiting for its lease to expire. They rely on its word, so the order matters (PROTOCOL 5.1.b, 5.2.a):
//
//  1. It promises the next epoch. From then on it takes no lease for this one, not even after a restart of PID 1.
//  2. It kills Postgres, so that no further commit is acknowledged.
//  3. Once the promise is durable and the kill has returned, it reports PgDown to the raft leader.
//
// Any job begins this by setting m.node.down to its reason. stepDown is then called after each event, until it is done.
// Only a primary that hands over because it is slow reports sooner, without waiting in step 3 (PROTOCOL 26.7).

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stepDownState is how far a primary is in giving up its epoch.
type stepDownState struct {
	down   *cluster.PgDown // why this primary steps down; nil: it does not. With Killed, it has done so
	downAt time.Duration   // when that was last sent to the raft leader; zero: it is due
	killed bool            // a kill of Postgres has returned, or a handover has stopped it

	// Why Postgres is down. A read-write start clears these.
	leaseLost      time.Duration // when the lease lapsed, if Postgres has ended for that reason; otherwise zero
	shutdownAt     time.Duration // when somebody else began to shut Postgres down; zero: nobody did
	stoppedInPlace bool          // it was stopped for a restart in this epoch, which is no reason to step down
}

// gaveUp reports whether this primary has stepped down, as opposed to only having a reason to.
func (s *stepDownState) gaveUp() bool { return s.down != nil && s.down.Killed }

// stepDownReason returns why this primary gives up, for the history. It prefers a cause that the node table cannot see.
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

// stepDown takes the next steps in ending the epoch of this primary. m.node.down must be set.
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
	n.killed = true
	n.down.Killed = true
	n.downAt = 0
	unplanned := n.down.Cause != cluster.CauseSwitchover
	m.log(unplanned, "stepping down as primary", m.decision.rule, n.down.Why)
	m.reportPrimaryDown()
}

// reportPrimaryDown reports to the raft leader that this primary has stepped down, and repeats that until the election
// is open.
func (m *Machine) reportPrimaryDown() {
	if !m.node.gaveUp() || m.electing() {
		return
	}
	if m.tryRepeatSince(&m.node.downAt, statusInterval) {
		m.sendPrimaryDown()
	}
}

// sendPrimaryDown sends PgDown to the raft leader, which may be this node. For the history, it adds how long clients
// have been waiting, if it knows.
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
