// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// peerSet is the other nodes, sorted by incarnation.
type peerSet []*peer

func (s peerSet) search(inc cluster.Incarnation) (int, bool) {
	return slices.BinarySearchFunc(s, inc, func(p *peer, i cluster.Incarnation) int { return cmp.Compare(p.inc, i) })
}

// get returns a peer, or nil if it is unknown.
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

// peer is what this node knows about another one.
type peer struct {
	inc       cluster.Incarnation
	name      cluster.NodeName
	boot      cluster.Boot
	host      string        // the address at which it was reached
	level     int           // of its program
	out, in   bool          // the link that this node dialled, or the peer, is up
	changedAt time.Duration // when linked changed last
	distance

	status           *cluster.Status
	statusAt         time.Duration
	streamedAt       time.Duration     // when it was last seen to stream from this node; zero: never
	reportedEvidence *cluster.Evidence // of the primary's death, seen by this peer
	ownEvidence      *cluster.Evidence // of this peer's own death, seen by this node
	evidenceAt       time.Duration
	join             *cluster.Member // it asks to be added
	leaving          bool            // it begins a planned stop
	leftAsPrimary    bool            // and was the primary then
}

func (p *peer) linked() bool { return p.out && p.in }

// dropEvidence forgets evidence about another boot of the primary than the registered one (PROTOCOL 6.4).
func (s peerSet) dropEvidence(inc cluster.Incarnation, b cluster.Boot) {
	if p := s.get(inc); p != nil && p.ownEvidence != nil && p.ownEvidence.Boot != b {
		p.ownEvidence = nil
	}
}

// present reports whether a peer is linked and has sent its status lately.
func (m *Machine) present(p *peer) bool {
	return p != nil && p.linked() && p.status != nil && m.now-p.statusAt <= cluster.StatusFresh
}

// otherServes reports whether another node serves as the primary of this epoch.
func (m *Machine) otherServes() bool {
	p := m.peers.get(m.st.Primary())
	return p != nil && p.status != nil && p.status.Serving && p.status.Epoch == m.epoch()
}

func (m *Machine) onLinkUp(e LinkUp) {
	if e.Inc == m.opt.Self || e.Inc == 0 {
		return
	}
	p := m.peers.add(e.Inc, m.now)
	was := p.linked()
	if p.boot != e.Boot { // its PID 1 has started again: what was known about it is stale
		m.onUpstreamRestarted(p, e.Boot)
		*p = peer{inc: e.Inc, changedAt: m.now, ownEvidence: p.ownEvidence, evidenceAt: p.evidenceAt, host: p.host, distance: p.distance}
	}
	p.boot, p.name, p.level = e.Boot, e.Name, e.Level
	if e.Out {
		p.out, p.host = true, e.Host
	} else {
		p.in = true
	}
	if p.linked() {
		m.logInfo(m.statusLog.PeerUp(p.name)...)
	}
	if p.linked() != was {
		p.changedAt = m.now
		m.status.expedite()
	}
}

func (m *Machine) onLinkDown(e LinkDown) {
	p := m.peers.get(e.Inc)
	if p == nil || p.boot != e.Boot {
		return
	}
	was := p.linked()
	if e.Out {
		p.out = false
	} else {
		p.in = false
	}
	if was {
		p.changedAt = m.now
	}
	if e.Evidence == nil || m.st == nil {
		how := " is unreachable"
		if !p.out && !p.in {
			if p.leaving {
				how = " has stopped"
				m.failForwarded(p)
			}
			m.logInfo(m.statusLog.PeerDown(p.name, how)...)
		}
		return
	}
	ev := *e.Evidence
	m.recordServiceEnd(p)
	p.ownEvidence, p.evidenceAt = &ev, m.now
	p.out, p.in = false, false
	m.logInfo(m.statusLog.PeerDown(p.name, "'s container died")...)
	m.failForwarded(p)
	for _, q := range m.peers {
		m.send(q.inc, cluster.Envelope{Evidence: &ev})
	}
	m.status.expedite()
	if m.raftLeader == p.inc { // PROTOCOL 6.6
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

// evidence is what this node itself has seen of the present primary's death.
func (m *Machine) evidence() *cluster.Evidence {
	if p := m.peers.get(m.st.Primary()); p != nil {
		return p.ownEvidence
	}
	return nil
}

func (m *Machine) onReceived(e Received) {
	m.recordHeard()
	p := m.peers.add(e.From, m.now)
	if p.boot != (cluster.Boot{}) && p.boot != e.Boot {
		return // it comes from another boot than the link
	}
	if !p.in && p.boot == e.Boot {
		// It comes on a link that the peer dialled. After a silence, the end of the old link may be reported after the
		// beginning of the new one. Without this line the peer would count as unlinked forever.
		p.in = true
		if p.linked() {
			p.changedAt = m.now
		}
	}
	env := e.Env
	if env.Join != nil {
		j := env.Join.Member
		p.join = &j
	}
	if m.st == nil {
		return
	}
	switch {
	case env.Renew != nil:
		m.onRenew(p, *env.Renew)
	case env.Grant != nil:
		m.lease.Granted(p.inc, *env.Grant)
	case env.Refuse != nil:
		m.onRefuse(*env.Refuse)
	case env.Status != nil:
		m.onStatus(p, *env.Status)
	case env.Ping != 0:
		m.send(p.inc, cluster.Envelope{Pong: env.Ping})
	case env.Pong != 0:
		p.recordRoundTrip(m.now - time.Duration(env.Pong))
	case env.Evidence != nil:
		ev := *env.Evidence
		p.reportedEvidence = &ev
	case env.PgDown != nil:
		if p.inc == m.st.Primary() && env.PgDown.Epoch == m.epoch() {
			d := *env.PgDown
			m.leader.recordPrimaryDown(&d)
		}
	case env.Report != nil:
		m.onReport(p, *env.Report)
	case env.CatchUp != nil:
		m.onCatchUp(*env.CatchUp)
	case env.Upgrade != nil:
		m.onUpgradeOrder(*env.Upgrade)
	case env.Proposed != nil:
		m.onElectionProposed(*env.Proposed)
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
	case env.Leaving != nil:
		p.leaving, p.leftAsPrimary = true, env.Leaving.Primary
	case env.Request != nil:
		m.handleRequest(p.inc, *env.Request)
	case env.Response != nil:
		m.onResponse(p.inc, *env.Response)
	}
}

func (m *Machine) onStatus(p *peer, s cluster.Status) {
	if !s.Serving {
		m.recordServiceEnd(p)
	}
	if admitted := s.Serving && p.status != nil && !p.status.Serving; admitted {
		m.beginYield()
	}
	m.recordPulse(p)
	p.ping(m)
	p.status, p.statusAt = &s, m.now
	p.leaving = s.Leaving
	if s.Evidence != nil {
		p.reportedEvidence = s.Evidence
	}
	isFromPrimary := p.inc == m.st.Primary() && s.Epoch == m.epoch()
	hasTruePosition := s.Holds != cluster.HoldsDiscontinued // after a reset, the WAL ends beyond all commits
	if isFromPrimary && hasTruePosition && s.Position.Compare(m.node.primaryEnd) > 0 {
		m.node.primaryEnd = s.Position
	}
	if s.Serving && p.inc == m.st.Primary() {
		m.leader.observe(m.now, &s)
	}
	if s.Serving && s.Epoch == m.epoch() && p.inc == m.st.Primary() {
		m.leader.markServed()
		m.node.readers.lag.hear(m.now, s.Epoch, s.Position.LSN)
		m.cancelBackground(TaskWatchFlush) // a primary that serves does not wait for flushes any more
	}
}
