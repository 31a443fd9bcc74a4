// SPDX-License-Identifier: Apache-2.0

package agent

// Every node has two connections to every other one: each side dials one, and sends on it. A peer is linked while both
// are up, and present while its status also keeps arriving. This file keeps what is known about each peer, and passes
// its messages to the jobs that they concern.
//
// It also spreads evidence of death. If the kernel has closed a healthy connection, and a redial is refused, the peer's
// PID 1 is gone, and with it every process in its container. A failover then need not wait for the primary's lease to
// expire (PROTOCOL 6).

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// peerSet is the other nodes, sorted by incarnation, so that every walk over them has the same order. It includes nodes
// that are not members yet, or not any more.
type peerSet []*peer

func (s peerSet) search(inc cluster.Incarnation) (int, bool) {
	return slices.BinarySearchFunc(s, inc, func(p *peer, i cluster.Incarnation) int { return cmp.Compare(p.inc, i) })
}

// get returns a peer, or nil if it is unknown. This node is no peer of its own.
func (s peerSet) get(inc cluster.Incarnation) *peer {
	i, ok := s.search(inc)
	if !ok {
		return nil
	}
	return s[i]
}

// add returns a peer, and adds it first if it is unknown.
func (s *peerSet) add(inc cluster.Incarnation, now time.Duration) *peer {
	i, ok := s.search(inc)
	if ok {
		return (*s)[i]
	}
	p := &peer{inc: inc, changedAt: now}
	*s = slices.Insert(*s, i, p)
	return p
}

// peer is what this node knows about another one. Most of it is forgotten when that node's PID 1 starts again.
type peer struct {
	inc       cluster.Incarnation
	name      cluster.NodeName
	boot      cluster.Boot  // of the last connection; zero: there was none
	host      string        // the address at which this node has reached it
	out       bool          // the connection that this node has dialled is up
	in        bool          // the one that the peer has dialled is up
	changedAt time.Duration // when linked changed last
	distance

	status     *cluster.Status // the last one, however old; nil: none has come from this boot
	statusAt   time.Duration   // when it came
	streamedAt time.Duration   // when it was last seen to stream from this node; zero: never

	// These outlast its boots. Zero: this node has not seen that.
	joiningAt   time.Duration // when it was last heard as a node that is no voter yet
	restartedAt time.Duration // when it last came back with another boot

	reportedEvidence *cluster.Evidence // of another node's death, seen by this peer
	ownEvidence      *cluster.Evidence // of this peer's own death, seen by this node
	evidenceAt       time.Duration     // when ownEvidence was seen

	join          *cluster.Member // it asks to be added as this member
	leaving       bool            // its planned stop has begun
	leftAsPrimary bool            // it was the primary at that time
}

func (p *peer) linked() bool { return p.out && p.in }

// dropEvidence forgets evidence about another boot of the primary than the registered one. That an earlier boot is dead
// says nothing about the lease of the present one (PROTOCOL 6.4).
func (s peerSet) dropEvidence(inc cluster.Incarnation, b cluster.Boot) {
	if p := s.get(inc); p != nil && p.ownEvidence != nil && p.ownEvidence.Boot != b {
		p.ownEvidence = nil
	}
}

// onLinkUp records a new connection in one direction.
func (m *Machine) onLinkUp(e LinkUp) {
	if e.Inc == m.opt.Self || e.Inc == 0 {
		return
	}
	p := m.peers.add(e.Inc, m.now)
	wasLinked := p.linked()
	if p.boot != e.Boot {
		// Its PID 1 has started again, so what was known about it is stale. The evidence of the last boot's death
		// stays, because an election may still use it.
		m.onUpstreamRestarted(p, e.Boot)
		if p.boot != (cluster.Boot{}) {
			p.restartedAt = m.now
		}
		*p = peer{
			inc: e.Inc, changedAt: m.now, host: p.host, distance: p.distance,
			ownEvidence: p.ownEvidence, evidenceAt: p.evidenceAt,
			joiningAt: p.joiningAt, restartedAt: p.restartedAt,
		}
	}
	p.boot, p.name = e.Boot, e.Name
	if e.Out {
		p.out, p.host = true, e.Host
	} else {
		p.in = true
	}
	if p.linked() {
		m.logInfo(m.statusLog.PeerUp(p.name)...)
	}
	if p.linked() != wasLinked {
		p.changedAt = m.now
		m.status.expedite()
	}
}

// onLinkDown records the end of a connection in one direction.
func (m *Machine) onLinkDown(e LinkDown) {
	p := m.peers.get(e.Inc)
	if p == nil || p.boot != e.Boot {
		return
	}
	if p.linked() {
		p.changedAt = m.now
	}
	if e.Out {
		p.out = false
	} else {
		p.in = false
	}
	switch {
	case e.Evidence != nil && m.st != nil:
		m.onPeerDied(p, *e.Evidence)
	case p.out || p.in: // the log waits for the other connection
	case p.leaving:
		m.failForwarded(p)
		m.logInfo(m.statusLog.PeerDown(p.name, " has stopped")...)
	default:
		m.logInfo(m.statusLog.PeerDown(p.name, " is unreachable")...)
	}
}

// onPeerDied records evidence of a peer's death, and tells all other nodes. Any of them may be the next raft leader,
// which needs it from every reachable voter.
func (m *Machine) onPeerDied(p *peer, evidence cluster.Evidence) {
	m.outage.recordServiceEnd(p)
	p.ownEvidence, p.evidenceAt = &evidence, m.now
	p.out, p.in = false, false
	m.logInfo(m.statusLog.PeerDown(p.name, "'s container died")...)
	m.failForwarded(p)
	for _, other := range m.peers {
		m.send(other.inc, cluster.Envelope{Evidence: &evidence})
	}
	m.status.expedite()
	// Raft would notice the death of its leader only by a timeout. Only one node campaigns at once, so that the vote
	// is not split (PROTOCOL 6.6).
	if m.raftLeader == p.inc {
		m.emit(ForgetLeader{Campaign: m.lowestAlive()})
	}
}

// lowestAlive reports whether this node has the lowest id of the voters that are linked.
func (m *Machine) lowestAlive() bool {
	for _, p := range m.peers {
		if p.inc < m.opt.Self && p.linked() && m.st.IsVoter(p.inc) {
			return false
		}
	}
	return m.st.IsVoter(m.opt.Self)
}

// evidence is what this node itself has seen of the present primary's death, or nil.
func (m *Machine) evidence() *cluster.Evidence {
	if p := m.peers.get(m.st.Primary()); p != nil {
		return p.ownEvidence
	}
	return nil
}

// onReceived handles a message from a peer.
func (m *Machine) onReceived(e Received) {
	m.recordHeard()
	p := m.peers.add(e.From, m.now)
	if p.boot != (cluster.Boot{}) && p.boot != e.Boot {
		return // it comes from another boot than the link
	}
	// A message proves that the connection which the peer has dialled is up, whatever was reported:
	//
	//  1. That connection falls silent, and the peer dials a new one. LinkUp reports it.
	//  2. Only then does this node give up the old one. LinkDown clears p.in.
	//  3. No further LinkUp comes, so the peer would count as unlinked for ever.
	if !p.in && p.boot == e.Boot {
		p.in = true
		if p.linked() {
			p.changedAt = m.now
		}
	}
	if e.Env.Join != nil {
		p.join = new(e.Env.Join.Member)
	}
	if m.st != nil {
		m.dispatchMessage(p, e.Env)
	}
	m.attendance.hear(p, m.now)
}

// dispatchMessage passes the content of an envelope to its job.
func (m *Machine) dispatchMessage(p *peer, env cluster.Envelope) {
	switch {
	// The primary's lease.
	case env.Renew != nil:
		m.onRenew(p, *env.Renew)
	case env.Grant != nil:
		m.lease.Granted(p.inc, *env.Grant)
	case env.Refuse != nil:
		m.onRefuse(*env.Refuse)

	// Signs of life and death.
	case env.Status != nil:
		m.onStatus(p, *env.Status)
	case env.Ping != 0:
		m.send(p.inc, cluster.Envelope{Pong: env.Ping})
	case env.Pong != 0:
		p.recordRoundTrip(m.now - time.Duration(env.Pong))
	case env.Evidence != nil:
		p.reportedEvidence = new(*env.Evidence)

	// Elections.
	case env.PgDown != nil:
		if p.inc == m.st.Primary() && env.PgDown.Epoch == m.epoch() {
			m.leader.recordPrimaryDown(new(*env.PgDown))
		}
	case env.Report != nil:
		m.onReport(p, *env.Report)
	case env.CatchUp != nil:
		m.onCatchUp(*env.CatchUp)
	case env.Upgrade != nil:
		m.onUpgradeOrder(*env.Upgrade)
	case env.Proposed != nil:
		m.onElectionProposed(*env.Proposed)

	// Between a standby and its upstream.
	case env.Attach != nil:
		m.onAttach(p, *env.Attach)
	case env.AttachOK != nil:
		m.onAttachOK(p, *env.AttachOK)
	case env.Diverged != nil:
		m.onAttachRefused(p, *env.Diverged)
	case env.Detach != nil:
		m.onDetach(p, *env.Detach)
	case env.Flushed != nil:
		m.onFlushed(p, *env.Flushed)

	// What operators have asked for.
	case env.Leaving != nil:
		p.leaving, p.leftAsPrimary = true, env.Leaving.Primary
	case env.Request != nil:
		m.handleRequest(p.inc, *env.Request)
	case env.Response != nil:
		m.onResponse(p.inc, *env.Response)
	}
}

// onStatus records a peer's status.
func (m *Machine) onStatus(p *peer, s cluster.Status) {
	// These come first, because they compare it with the previous one.
	if !s.Serving {
		m.outage.recordServiceEnd(p)
	}
	beginsToServe := s.Serving && p.status != nil && !p.status.Serving
	if beginsToServe {
		m.beginYield()
	}
	m.recordPulse(p)
	p.ping(m)

	p.status, p.statusAt = &s, m.now
	p.leaving = s.Leaving
	if m.registered() && !m.st.IsVoter(p.inc) { // until it is registered, this node's state may be an old one
		p.joiningAt = m.now
	}
	if s.Evidence != nil {
		p.reportedEvidence = s.Evidence
	}
	if p.inc == m.st.Primary() {
		m.onPrimaryStatus(&s)
	}
}

// onPrimaryStatus records how far the primary has written, and that it serves.
func (m *Machine) onPrimaryStatus(s *cluster.Status) {
	if s.Serving {
		m.outage.observe(s)
	}
	if s.Epoch != m.epoch() {
		return
	}
	hasTruePosition := s.Holds != cluster.HoldsDiscontinued // after pg_resetwal, the WAL ends beyond all commits
	if hasTruePosition && s.Position.Compare(m.node.primaryEnd) > 0 {
		m.node.primaryEnd = s.Position
	}
	if s.Serving {
		m.leader.markServed()
		m.node.readers.lag.hear(m.now, s.Epoch, s.Position.LSN)
		m.cancelBackground(TaskWatchFlush) // a primary that serves does not wait for flushes any more
	}
}
