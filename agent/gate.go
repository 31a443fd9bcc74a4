// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// gateControl is the gate of the running Postgres: the part of pg_hba.conf that rejects clients (PROTOCOL 1.10).
type gateControl struct {
	gate                gateState
	gateTask            uint64        // the task that opens or closes it
	readersBlockedUntil time.Duration // on a standby (PROTOCOL 12.12)
}

// gateState is the state of the gate of a standby, which closes for a promotion.
type gateState uint8

const (
	gateOpen gateState = iota
	gateClosing
	gateClosed
	gateOpening
	gateUnknown // closing or opening has failed, so it may be either. An elected node closes it again; any other node opens it
)

const gateTimeout = 5 * time.Second

// closeGate keeps clients out. The same reload gives Postgres the sync names of the epoch.
func (m *Machine) closeGate(s Settings) {
	n := &m.node
	if n.gate == gateClosing || (n.gate == gateClosed && !m.isPrimary()) || m.now < n.retryAt {
		return
	}
	n.gate = gateClosing
	m.runTask(Task{Kind: TaskCloseGate, Limit: gateTimeout, Settings: s})
	n.gateTask = m.tasks.lastID
}

// readerBlockTime is long enough for a failover.
const readerBlockTime = 30 * time.Second

// blockReaders terminates the sessions of a standby whose lock table is full, and rejects readers for a while.
// Otherwise one of them could keep it from following the next primary (PROTOCOL 12.12).
func (m *Machine) blockReaders() {
	n := &m.node
	if m.st == nil || m.isPrimary() || !m.pg.Running || (n.gate != gateOpen && n.gate != gateUnknown) {
		return
	}
	m.log(true, "read-only clients are rejected", "", "this standby is out of shared memory, usually because a session holds too many locks: all sessions are terminated, and connections are rejected for 30 s")
	n.gate, n.readersBlockedUntil = gateClosing, m.now+readerBlockTime
	m.runTask(Task{Kind: TaskCloseGate, Limit: gateTimeout, Standby: true})
	n.gateTask = m.tasks.lastID
}

// openGate lets clients of a standby in again, after another node was elected or after blockReaders.
func (m *Machine) openGate() {
	n := &m.node
	if (n.gate == gateClosed || n.gate == gateUnknown) && m.now >= n.readersBlockedUntil && !m.electing() && !m.isPrimary() && m.pg.Running &&
		!m.retryOf(TaskOpenGate, 0).waits(m.now, maxUrgentDelay) && m.due("open gate", statusInterval) {
		n.gate = gateOpening
		m.runTask(Task{Kind: TaskOpenGate, Limit: gateTimeout})
		n.gateTask = m.tasks.lastID
	}
}

// onGateDone handles the end of a task on the gate. Tasks of an earlier run of Postgres are ignored.
func (m *Machine) onGateDone(t *runningTask, e Done) {
	n := &m.node
	if t.ID != n.gateTask {
		return
	}
	switch {
	case e.Err != nil:
		n.gate = gateUnknown
		if t.Kind == TaskCloseGate {
			m.node.backoff(m.now)
		}
	case t.Kind == TaskCloseGate:
		n.gate = gateClosed
		m.retryDeferredAttaches()
	default:
		n.gate = gateOpen
	}
}

// deferredAttach is an attach request that is answered once the gate is closed, or Postgres is promoted.
type deferredAttach struct {
	from cluster.Incarnation
	cluster.Attach
}

// deferAttach defers a standby's attach request until the gate is closed. A WAL sender that is just connecting has no
// process title yet, and would be terminated with the clients. A distant standby that needs no WAL of the old timeline
// waits for a short promotion too, and then skips that timeline (PROTOCOL 5.5.j).
func (m *Machine) deferAttach(p *peer, a cluster.Attach) bool {
	n := &m.node
	if !m.isPrimary() || m.st.Phase != cluster.PhasePromoting || a.Epoch != m.epoch() {
		return false
	}
	awaitsGate := !m.pg.ReadWrite && n.gate != gateClosed
	awaitsPromotion := !n.promotedHere && p.distant() && a.Claim == m.st.Epoch().Elected && m.pg.Backlog < cluster.SegmentBytes
	if !awaitsGate && !awaitsPromotion {
		return false
	}
	for i := range n.deferredAttaches {
		if n.deferredAttaches[i].from == p.inc {
			n.deferredAttaches[i].Attach = a
			return true
		}
	}
	n.deferredAttaches = append(n.deferredAttaches, deferredAttach{p.inc, a})
	return true
}

func (m *Machine) retryDeferredAttaches() {
	held := m.node.deferredAttaches
	m.node.deferredAttaches = nil
	for _, h := range held {
		if p := m.peers.get(h.from); p != nil {
			m.onAttach(p, h.Attach)
		}
	}
}
