// SPDX-License-Identifier: Apache-2.0

package model

import "github.com/pgquorum/pgquorum/cluster"

// renew has voter v grant primary p its lease, if the product's MayGrant agrees. It needs no clock, because a grant ends for
// the primary before it ends for the voter (4.1).
func (m *Model) renew(s *state, p, v int) bool {
	n, w := &s.nodes[p], &s.nodes[v]
	view := m.view(s, p)
	if w.up == 0 || n.grants.has(s.id(v)) || view.primary != s.id(p) || !m.mayServe(s, p) {
		return false
	}
	wv := m.view(s, v)
	r := cluster.Renew{Epoch: cluster.Epoch(view.epoch), LeaseMS: leaseMS, Config: view.config}
	if wv.config != view.config || !m.mayGrant(s, wv, v, s.id(p).inc(), w.promise, r) {
		return false
	}
	n.grants |= s.id(v).set()
	if n.suspended == 1 && (m.leased(s, p) || m.mut == ResumedByOneGrant) { // 4.5.d
		n.suspended = 0
	}
	if w.deadID == uint8(s.id(p))+1 && m.mut != EvidenceKept && m.mut != EvidenceOutlivesGrant {
		w.deadID, w.deadBoot = 0, 0 // 6.4
	}
	return true
}

// mayServe reports whether node p may renew its lease and let clients in.
func (m *Model) mayServe(s *state, p int) bool {
	v := m.view(s, p)
	if v.quarantined.has(s.id(p)) { // R020
		return false
	}
	if m.mut == GrantAfterFence {
		return true
	}
	return v.phase != cluster.PhaseElecting && v.phase != cluster.PhaseBlank && s.nodes[p].promise <= v.epoch
}

// mayGrant asks the product whether voter v grants a renewal.
func (m *Model) mayGrant(s *state, view *cachedState, v int, from cluster.Incarnation, promise uint8, r cluster.Renew) bool {
	st := view.state
	if m.mut == GrantAfterFence { // the mutant ignores the promise and the open election
		c := st.Clone()
		c.Phase, promise, st = cluster.PhasePromoted, 0, c
	}
	if m.mut == LearnerCounted && !st.IsVoter(s.id(v).inc()) && view.members.has(s.id(v)) {
		return true
	}
	return cluster.MayGrant(st, s.id(v).inc(), from, cluster.Epoch(promise), r)
}

// leased reports whether node p holds a lease: from the newest voters or, until these are confirmed, from the earlier ones.
func (m *Model) leased(s *state, p int) bool {
	n, v := &s.nodes[p], m.view(s, p)
	if n.up == 0 || v.primary != s.id(p) || n.grants|n.oldGrants == 0 {
		return false
	}
	voters := v.voters
	switch m.mut {
	case LeaderOnlyLease:
		return n.grants&voters&^s.id(p).set() != 0
	case GrantsOfOldVoters:
		if n.oldGrants.count() >= cluster.Majority(m.Nodes) {
			return true
		}
	case LearnerCounted:
		return (n.grants & v.members).count() >= cluster.Majority(voters.count())
	default:
	}
	if m.cache.lease(voters, n.grants) {
		return true
	}
	if n.oldGrants == 0 || v.confirmed {
		return false
	}
	for _, c := range v.state.Configs[:len(v.state.Configs)-1] {
		if m.cache.lease(setOf(c.Voters), n.oldGrants) {
			return true
		}
	}
	return false
}

// expire ends a grant. If the primary has no lease without it, it suspends its Postgres in time (4.5.a).
func (m *Model) expire(s *state, p int, v id) bool {
	n := &s.nodes[p]
	n.grants &^= v.set()
	n.oldGrants &^= v.set()
	n.forgottenGrants &^= v.set()
	m.suspendUnleased(s, p)
	return true
}

// suspendUnleased suspends a read-write Postgres that has no lease (4.5.a), or in most worlds kills it at once.
func (m *Model) suspendUnleased(s *state, p int) {
	switch n := &s.nodes[p]; {
	case n.pg != pgReadWrite || m.leased(s, p) || m.mut == NoKill:
	case m.Suspend:
		n.suspended = 1
	default:
		n.stop()
	}
}

// giveUp kills a suspended Postgres, at any time (4.5.d). Right after expire, it is what older releases do.
func (m *Model) giveUp(s *state, p int) bool {
	s.nodes[p].stop()
	return true
}

// outstanding reports whether a voter remembers a grant that may not have ended.
func (m *Model) outstanding(s *state, v id) bool {
	if m.mut == NoLeaseWait {
		return false
	}
	for p := range m.Nodes {
		n := &s.nodes[p]
		if (n.grants|n.oldGrants)&^n.forgottenGrants&v.set() != 0 {
			return true
		}
	}
	return false
}

// sawDeath gives node i evidence that the primary's PID 1 has died (6.2).
func (m *Model) sawDeath(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	p := s.at(v.primary)
	if p < 0 || p == i || (s.nodes[p].up == 1 && m.mut != TimeoutIsEvidence) || (n.deadID == uint8(v.primary)+1 && n.deadBoot == s.nodes[p].boot) {
		return false
	}
	n.deadID, n.deadBoot = uint8(v.primary)+1, s.nodes[p].boot
	return true
}
