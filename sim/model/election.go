// SPDX-License-Identifier: Apache-2.0

package model

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// electKey is everything that the leader's decision depends on: the replicated state, the nodes that are up, and the reports.
type electKey struct {
	from    uint16
	up      uint8
	reports [maxNodes]uint32
}

// outcome is one thing that the leader may do with its reports: elect the winner, or have the taker catch up from the donor.
type outcome struct {
	to           uint16 // the state after the Elect; refused: it is a catch-up
	winner       id
	donor, taker id
}

// begin opens an election.
func (m *Model) begin(s *state) bool {
	p := m.newest(s)
	if p.phase == cluster.PhaseElecting || p.phase == cluster.PhaseBlank || int(p.epoch) >= m.Epochs {
		return false
	}
	// The cause makes no difference to safety, so an election may begin at any time.
	c := cluster.BeginElection{Epoch: cluster.Epoch(p.epoch) + 1, Cause: cluster.CauseLeaseLapsed, Rule: "F350"}
	return m.propose(s, applyKey{kind: uint8(doBegin)}, cluster.Command{BeginElection: &c}, uint64(p.epoch)+1)
}

// elections yields what the leader may do, for each set of nodes whose reports may have arrived. It makes no difference which
// node leads raft, because a leader decides from the reports only.
func (m *Model) elections(s *state) {
	from, ok := m.electingState(s)
	if !ok || !m.canCommit(s) {
		return
	}
	p := &m.cache.states[from]
	have := 0
	for i := range m.Nodes {
		if n := &s.nodes[i]; n.repE == p.election || (m.mut == OldReports && n.repE > 1) {
			have |= 1 << i
		}
	}
	for mask := have; mask > 0; mask = (mask - 1) & have {
		for j, o := range m.decide(s, from, mask) {
			if o.to == refused {
				m.try(s, act(doCatchUp, mask, j), func(t *state) bool { return m.catchUp(t, o) })
				continue
			}
			m.try(s, act(doElect, mask, j), func(t *state) bool { return m.elected(t, from, mask, o) })
		}
	}
}

// electingState returns the state whose open election can be ended: the newest one.
func (m *Model) electingState(s *state) (uint16, bool) {
	if m.cache.states[s.head()].phase == cluster.PhaseElecting {
		return s.head(), true
	}
	if m.mut == GuardsNotRechecked { // a leader that has not applied the first Elect yet proposes another
		for i := range s.length {
			if p := &m.cache.states[s.chain[i]]; p.phase == cluster.PhaseElecting && p.election == m.newest(s).epoch &&
				m.newest(s).phase == cluster.PhasePromoting {
				return s.chain[i], true
			}
		}
	}
	return 0, false
}

// reports are the reports of the nodes in mask.
func (m *Model) reports(s *state, p *cachedState, mask int) (out []cluster.TimedReport, key [maxNodes]uint32) {
	for i := range m.Nodes {
		if mask&(1<<i) == 0 {
			continue
		}
		n := &s.nodes[i]
		r := cluster.Report{
			Inc: s.id(i).inc(), Boot: bootOf(n.boot), Election: uint64(p.election), Promise: cluster.Epoch(p.election),
			Known: n.repFlags&repKnown != 0, Killed: n.repFlags&repKilled != 0, HighestTL: cluster.Timeline(n.repTL),
			Eligible: n.repFlags&repKnown != 0,
		}
		if r.Known {
			r.Position = cluster.Position{Timeline: cluster.Timeline(n.repTL), LSN: cluster.LSN(n.repN)}
		}
		if m.mut == UnknownCounts && !r.Known && m.isDataNode(i) {
			r.Known, r.Position = true, cluster.Position{Timeline: cluster.Timeline(max(n.repTL, 1)), LSN: cluster.LSN(max(n.repN, 1))}
		}
		k := uint32(n.repFlags) | uint32(n.repTL)<<4 | uint32(n.repN)<<8 | uint32(n.boot)<<12 | 1<<31
		if m.outstanding(s, s.id(i)) {
			r.GrantLeaseMS = leaseMS
			k |= 1 << 16
		}
		if n.deadID != 0 {
			boot := n.deadBoot
			if m.mut == EvidenceOfOtherBoot || m.mut == EvidenceOutlivesGrant {
				boot = p.boots[n.deadID-1]
			}
			r.Evidence = &cluster.Evidence{Inc: id(n.deadID - 1).inc(), Boot: bootOf(boot), HeldTwice: true}
			k |= uint32(n.deadID)<<17 | uint32(n.deadBoot)<<22
		}
		out = append(out, cluster.TimedReport{Report: r})
		key[i] = k
	}
	slices.SortFunc(out, func(a, b cluster.TimedReport) int { return int(a.Inc) - int(b.Inc) })
	return out, key
}

// decide asks the product what a leader with these reports does. At equal positions any node may win, because its priority may
// be anything.
func (m *Model) decide(s *state, from uint16, mask int) []outcome {
	p := &m.cache.states[from]
	reports, reps := m.reports(s, p, mask)
	key := electKey{from: from, reports: reps}
	for i := range m.Nodes {
		key.up |= s.nodes[i].up << i
	}
	out, ok := m.cache.elected[key]
	if ok {
		return out
	}
	v := m.mut.leader(&cluster.LeaderView{State: p.state, Reports: reports, EnoughFor: longWait, PhaseAge: cluster.PrimaryAlone}, s)
	for i := range m.Nodes {
		v.Peers = append(v.Peers, cluster.PeerView{Inc: s.id(i).inc(), Linked: s.nodes[i].up == 1})
	}
	slices.SortFunc(v.Peers, func(a, b cluster.PeerView) int { return int(a.Inc) - int(b.Inc) })
	m.cache.calls++
	o := cluster.Failover(v).Outcome
	switch {
	case o.CatchUp != nil:
		out = append(out, outcome{to: refused, donor: idOf(o.CatchUp.Donor), taker: idOf(o.To)})
	case o.Command != nil:
		e := *o.Command.Elect
		for _, r := range e.Reports {
			e.Candidate = r.Inc
			if to := m.mut.elect(m.cache, v.State, p.state, e); to != refused {
				out = append(out, outcome{to: to, winner: idOf(r.Inc)})
			}
		}
	}
	m.cache.elected[key] = out
	return out
}

// elected carries out an Elect and checks it.
func (m *Model) elected(s *state, from uint16, mask int, o outcome) bool {
	old := &m.cache.states[from]
	if !m.appendEntry(s, o.to) {
		return false
	}
	m.checkElect(s, old, mask, o)
	c := &s.nodes[s.at(o.winner)]
	s.electedWAL, s.electedN = c.wal, min(c.n, c.repN)
	for i := s.electedN; i < maxWAL; i++ {
		s.electedWAL[i] = 0
	}
	m.checkNothingLost(s)
	return true
}

// catchUp has the taker stream the donor's last WAL and report again (5.4.c). Both are fenced meanwhile, and no primary counts
// what the taker acknowledges.
func (m *Model) catchUp(s *state, o outcome) bool {
	d, t := s.at(o.donor), s.at(o.taker)
	if d < 0 || t < 0 {
		return false
	}
	a, b, p := &s.nodes[d], &s.nodes[t], m.newest(s)
	if a.up == 0 || b.up == 0 || a.repE != p.election || b.repE != p.election || b.n == a.n {
		return false
	}
	if fit, _ := p.state.FitsTimeline(a.position(), b.position()); fit != cluster.FitPrefix {
		return false
	}
	b.wal, b.n = a.wal, a.n
	b.repTL, b.repN = uint8(b.position().Timeline), b.n
	return true
}
