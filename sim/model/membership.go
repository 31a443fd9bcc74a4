// SPDX-License-Identifier: Apache-2.0

package model

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// changes yields every change of durability and of members. Any change may be proposed at any time. The product's guards
// decide whether it is allowed.
func (m *Model) changes(s *state) {
	switch {
	case s.left.changes == 0:
	case m.Stops:
		m.try(s, act(doChange, 0, 0), m.changeByTable)
	default:
		for i := range m.Nodes {
			if m.isDataNode(i) {
				m.try(s, act(doChange, 0, int(s.id(i))), func(t *state) bool { return m.changeDurability(t, s.id(i)) })
			}
		}
	}
	if s.left.reverts > 0 {
		m.try(s, act(doRevert, 0, 0), m.revert)
		m.try(s, act(doMerge, 0, 0), m.merge)
	}
	if m.Conf == 0 {
		return
	}
	for i := range m.Nodes {
		m.try(s, act(doLearner, i, 0), func(t *state) bool { return m.addLearner(t, i) })
		m.try(s, act(doVoter, i, 0), func(t *state) bool { return m.addVoter(t, i) })
	}
	if s.left.conf > 0 {
		m.newest(s).members.each(func(i id) {
			m.try(s, act(doRemove, 0, int(i)), func(t *state) bool { return m.remove(t, i) })
		})
	}
}

// changeDurability proposes that incarnation i joins or leaves the durability set.
func (m *Model) changeDurability(s *state, i id) bool {
	s.left.changes--
	p := m.newest(s)
	d := p.state.D
	if slices.Contains(d.Set, i.inc()) {
		d = d.Without(i.inc())
	} else {
		d = d.With(i.inc())
	}
	if !m.canCommit(s) {
		return false
	}
	return m.appendEntry(s, m.mut.changeD(m.cache, s.head(), applyKey{kind: uint8(doChange), a: uint8(i)}, d))
}

func (m *Model) revert(s *state) bool {
	s.left.reverts--
	c := cluster.RevertD{Epoch: cluster.Epoch(m.newest(s).epoch), Rule: "M120"}
	return m.propose(s, applyKey{kind: uint8(doRevert)}, cluster.Command{RevertD: &c}, 0)
}

func (m *Model) merge(s *state) bool {
	s.left.reverts--
	c := cluster.MergeD{Epoch: cluster.Epoch(m.newest(s).epoch), Rule: "M125"}
	return m.propose(s, applyKey{kind: uint8(doMerge)}, cluster.Command{MergeD: &c}, 0)
}

// reload has the primary list the standbys that its applied state demands (3.3.a). Commits from here on wait for them. The
// step includes that new sessions show the new list and that older WAL senders have ended.
func (m *Model) reload(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	list, k := v.list, v.listK
	if p := v.state.Pending; m.mut == PrimaryOutsideSet && p != nil {
		list, k = setOf(p.Set)&^s.id(i).set(), uint8(p.K)
	}
	if n.pg != pgReadWrite || v.primary != s.id(i) || v.phase != cluster.PhasePromoted || (n.list == list && n.k == k) {
		return false
	}
	n.list, n.k, n.barrier = list, k, n.n
	return true
}

// settle ends a change of durability, once everything up to the barrier is acknowledged under the new list.
func (m *Model) settle(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	if n.pg != pgReadWrite || v.primary != s.id(i) || v.phase != cluster.PhasePromoted || !v.pending {
		return false
	}
	if m.mut != SettledUnlisted && (n.list != v.list || n.k != v.listK) {
		return false
	}
	free := m.mut == NoBarrier || (m.mut == NoBarrierBack && v.reverting)
	if !free && n.acknowledged(m, s, i) < n.barrier {
		return false
	}
	c := cluster.SettleD{Epoch: cluster.Epoch(v.epoch), From: s.id(i).inc(), X: v.target, Barrier: cluster.LSN(n.barrier)}
	if !m.canCommit(s) {
		return false
	}
	if s.chain[s.nodes[i].applied] == s.head() {
		return m.appendEntry(s, m.cache.apply(s.head(), applyKey{kind: uint8(doSettle), a: uint8(s.id(i))}, cluster.Command{SettleD: &c}, 0))
	}
	return m.appendEntry(s, m.cache.applyNow(m.newest(s).state, cluster.Command{SettleD: &c}, 0))
}

// configIndex is the index of the configuration that the next change of members makes.
func configIndex(p *cachedState) uint64 { return p.config + 1 }

// wipe loses the volume of node i. The container comes back with a new incarnation and knows nothing.
func (m *Model) wipe(s *state, i int) bool {
	n := &s.nodes[i]
	s.left.wipes--
	gen, boot := n.gen, n.boot
	if gen+1 >= maxGens {
		return false
	}
	*n = node{up: 1, gen: gen + 1, boot: 1, applied: s.length - 1}
	if m.mut == IncarnationReused {
		n.gen, n.boot = gen, boot
		for p := range m.Nodes {
			s.nodes[p].forgottenGrants |= (s.nodes[p].grants | s.nodes[p].oldGrants) & s.id(i).set()
		}
		return true
	}
	for p := range m.Nodes { // the primaries forget what the lost incarnation has acknowledged
		s.nodes[p].ack[i], s.nodes[p].flushed = 0, s.nodes[p].flushed&^(1<<i)
	}
	return true
}

// changeMembers proposes a change of members.
func (m *Model) changeMembers(s *state, k applyKey, kind cluster.ChangeKind, mb cluster.Member) bool {
	p := m.newest(s)
	c := cluster.MemberChange{Kind: kind, Member: mb, Epoch: cluster.Epoch(p.epoch), Rule: "M"}
	return m.canCommit(s) && m.appendEntry(s, m.mut.conf(m.cache, s.head(), k, c, configIndex(p)))
}

// addLearner adds node i as a learner. Its earlier incarnation must have been removed.
func (m *Model) addLearner(s *state, i int) bool {
	n := &s.nodes[i]
	if n.up == 0 || m.newest(s).members.has(s.id(i)) {
		return false
	}
	if m.mut == JointSwap {
		return m.swap(s, i)
	}
	k := applyKey{kind: uint8(doLearner), a: uint8(s.id(i))}
	mb := cluster.Member{Inc: s.id(i).inc(), Name: nodeName(s.id(i)), Witness: !m.isDataNode(i), Boot: bootOf(n.boot), Program: program}
	if !m.changeMembers(s, k, cluster.AddLearner, mb) {
		return false
	}
	n.applied = s.length - 1
	return true
}

// swap puts the new incarnation into the place of the old one in one step. 9.7 forbids that, so only a mutant does it.
func (m *Model) swap(s *state, i int) bool {
	t, old := m.newest(s).state.Clone(), s.id(i)-maxNodes
	at := t.Member(old.inc())
	if at == nil || t.InSets(old.inc()) || !m.canCommit(s) || t.Phase != cluster.PhasePromoted {
		return false
	}
	at.Inc, at.Boot = s.id(i).inc(), bootOf(s.nodes[i].boot)
	slices.SortFunc(t.Members, func(a, b cluster.Member) int { return int(a.Inc) - int(b.Inc) })
	v := setOf(t.Voters())&^old.set() | s.id(i).set()
	c := cluster.VoterConfig{Index: configIndex(m.newest(s))}
	v.each(func(i id) { c.Voters = append(c.Voters, i.inc()) })
	t.Configs = append(t.Configs, c)
	s.nodes[i].applied = s.length
	return m.appendEntry(s, m.cache.intern(t))
}

// addVoter makes a learner a voter (9.6). How far its WAL has come makes no difference to safety.
func (m *Model) addVoter(s *state, i int) bool {
	p := m.newest(s)
	if !p.members.has(s.id(i)) || p.voters.has(s.id(i)) || s.nodes[i].up == 0 {
		return false
	}
	return m.changeMembers(s, applyKey{kind: uint8(doVoter), a: uint8(s.id(i))}, cluster.AddVoter, *p.state.Member(s.id(i).inc()))
}

func (m *Model) remove(s *state, i id) bool {
	s.left.conf--
	mb := m.newest(s).state.Member(i.inc())
	return m.changeMembers(s, applyKey{kind: uint8(doRemove), a: uint8(i)}, cluster.Remove, *mb)
}

// confirm confirms the newest voters, once a majority of them has renewed the primary's lease (4.6.a).
func (m *Model) confirm(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	if v.primary != s.id(i) || v.phase != cluster.PhasePromoted || v.confirmed || !m.mayServe(s, i) || !m.cache.lease(v.voters, n.grants) {
		return false
	}
	c := cluster.ConfirmVoters{Epoch: cluster.Epoch(v.epoch), From: s.id(i).inc(), Config: v.config}
	return m.propose(s, applyKey{kind: uint8(doConfirm), a: uint8(s.id(i)), b: uint8(v.config)}, cluster.Command{ConfirmVoters: &c}, 0)
}

// rollback restores node i's volume from a snapshot taken at bootstrap. The copy has the first record, the first boot
// and no promise. So the next boot gets a number that was registered already (1.13).
func (m *Model) rollback(s *state, i int) bool {
	n := &s.nodes[i]
	if (n.boot < 2 && !m.SameBoot) || n.boot > rolledBackBit || n.n < 2 {
		return false
	}
	s.left.rollbacks--
	if n.boot > 1 {
		n.boot = rolledBackBit + 1
	}
	n.promise, n.n, n.floorN, n.floorTL, n.repE = 1, 1, 0, 0, 0
	n.repTL, n.repN, n.repFlags = 0, 0, 0
	return true
}
