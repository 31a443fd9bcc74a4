// SPDX-License-Identifier: Apache-2.0

package agent

// Postgres accepts writes as soon as it is promoted, but clients must not see the new primary before enough standbys have
// its WAL (admission.go). The gate keeps them out: a pg_hba.conf that rejects every role but pgquorum's. Closing it also
// terminates the clients' sessions (PROTOCOL 1.10).
//
// This file tracks the gate of a standby. It closes for the standby's promotion, and for a while if readers have filled
// the lock table. It opens again if no promotion follows. The gate of a primary is opened by TaskAdmit, and
// admissionState.serving records that.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// gateControl is the gate of the running Postgres. Each run begins with the zero value.
type gateControl struct {
	gate                gateState
	gateTask            uint64        // the ID of the last task that opens or closes it; only its result counts
	readersBlockedUntil time.Duration // the gate of a standby stays closed until then: see blockReaders
}

// gateState is the state of the gate of a standby, which closes for a promotion.
type gateState uint8

const (
	gateOpen gateState = iota
	gateClosing
	gateClosed
	gateOpening
	// Closing or opening has failed, so it may be either. An elected node closes it again, and any other node opens it.
	gateUnknown
)

const gateTimeout = 5 * time.Second

// closeGate keeps clients out before a promotion. The same reload gives Postgres the synchronous standbys of the epoch.
func (m *Machine) closeGate(s Settings) {
	n := &m.node
	closedEarly := n.gate == gateClosed && !m.isPrimary() // for an election that has been proposed, and is not applied yet
	if n.gate == gateClosing || closedEarly || m.now < n.retryAt {
		return
	}
	m.startGateTask(gateClosing, Task{Kind: TaskCloseGate, Settings: s})
}

// startGateTask starts a task that opens or closes the gate, which is in this state meanwhile.
func (m *Machine) startGateTask(state gateState, t Task) {
	t.Limit = gateTimeout
	m.runTask(t)
	m.node.gate = state
	m.node.gateTask = m.tasks.lastID
}

// readerBlockTime is long enough for a failover.
const readerBlockTime = 30 * time.Second

// blockReaders terminates the sessions of a standby whose lock table is full, and rejects readers for a while.
// Otherwise one of them could keep it from following the next primary (PROTOCOL 12.12).
func (m *Machine) blockReaders() {
	n := &m.node
	runsAsStandby := m.st != nil && !m.isPrimary() && m.pg.Running
	mayBeOpen := n.gate == gateOpen || n.gate == gateUnknown
	if !runsAsStandby || !mayBeOpen {
		return
	}
	m.log(true, "read-only clients are rejected", "",
		"this standby is out of shared memory, usually because a session holds too many locks: "+
			"all sessions are terminated, and connections are rejected for 30 s")
	n.readersBlockedUntil = m.now + readerBlockTime
	m.startGateTask(gateClosing, Task{Kind: TaskCloseGate, Standby: true})
}

// openGate lets clients of a standby in again, after another node was elected or after blockReaders.
func (m *Machine) openGate() {
	n := &m.node
	mayBeClosed := n.gate == gateClosed || n.gate == gateUnknown
	if !mayBeClosed || !m.pg.Running || m.now < n.readersBlockedUntil {
		return
	}
	mayBePromoted := m.electing() || m.isPrimary()
	if mayBePromoted || m.retryOf(TaskOpenGate, 0).waits(m.now, maxUrgentDelay) {
		return
	}
	if m.tryRepeat("open gate", statusInterval) {
		m.startGateTask(gateOpening, Task{Kind: TaskOpenGate})
	}
}

// onGateDone handles the end of a task on the gate. It is ignored if another has been started since, or Postgres has
// exited.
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

// attachMustWait reports whether this node, which is being promoted, should put off a standby's attach request.
func (m *Machine) attachMustWait(p *peer, a cluster.Attach) bool {
	n := &m.node
	if !m.isPrimary() || m.st.Phase != cluster.PhasePromoting || a.Epoch != m.epoch() {
		return false
	}
	// A WAL sender that is just connecting has no process title yet, and would be terminated with the clients.
	awaitsGate := !m.pg.ReadWrite && n.gate != gateClosed
	// A distant standby that needs no WAL of the old timeline saves round trips if it begins with the new one. That pays
	// if the promotion is short (PROTOCOL 5.5.j).
	// Claim is where the standby's WAL ends, and Elected where this node's did when it won.
	canSkipOldTimeline := p.distant() && a.Claim == m.st.Epoch().Elected
	promotionIsNear := !n.promotedHere && m.pg.Backlog < cluster.SegmentBytes
	return awaitsGate || (canSkipOldTimeline && promotionIsNear)
}

// deferAttach keeps the latest request of a standby for retryDeferredAttaches.
func (m *Machine) deferAttach(p *peer, a cluster.Attach) {
	n := &m.node
	for i := range n.deferredAttaches {
		if n.deferredAttaches[i].from == p.inc {
			n.deferredAttaches[i].Attach = a
			return
		}
	}
	n.deferredAttaches = append(n.deferredAttaches, deferredAttach{p.inc, a})
}

// retryDeferredAttaches handles the deferred requests as if they had just arrived. Some may be deferred again.
func (m *Machine) retryDeferredAttaches() {
	held := m.node.deferredAttaches
	m.node.deferredAttaches = nil
	for _, h := range held {
		if p := m.peers.get(h.from); p != nil {
			m.onAttach(p, h.Attach)
		}
	}
}
