// SPDX-License-Identifier: Apache-2.0

package model

import "github.com/pgquorum/pgquorum/cluster"

// kind is what an action does. a and b say which nodes it is about.
type kind uint8

const (
	doApply    kind = iota // a applies the next committed entry
	doBegin                // an election begins
	doElect                // with the reports of the nodes in mask a, the b-th possible outcome is elected
	doCatchUp              // with the reports of the nodes in mask a, a node takes the last WAL from another one
	doRenew                // b grants a its lease
	doExpire               // the grant of incarnation b to a ends
	doGiveUp               // a kills its suspended Postgres
	doAttach               // a follows the primary
	doStream               // a receives one record
	doPromote              // a leaves recovery
	doPromoted             // the log learns that a has promoted
	doStart                // a restarts read-write in its epoch
	doAdmit                // a lets clients in
	doWrite                // a client writes on a
	doCrash                // a's PID 1 dies, in the way b of reboot.go
	doRestart              // a's PID 1 starts again, and its boot is registered
	doSawDeath             // a has evidence that the primary has died
	doRewind               // a rejoins by a rewind or a clone
	doChange               // incarnation b is to join or leave the durability set
	doRevert               // that change is to be taken back
	doMerge                // that change ends without a barrier
	doReload               // a lists the synchronous standbys that its applied state demands
	doSettle               // a settles the change
	doWipe                 // a loses its volume and comes back as a new incarnation
	doLearner              // a becomes a learner
	doVoter                // a becomes a voter
	doRemove               // incarnation b is removed
	doConfirm              // a confirms the newest voters, because it has a lease from them
	doRollback             // a's volume is set back to an older copy
	doFence                // mutants only: the second half of a fence
	doSpare                // a gateway logs in at the standby a, and vouches for that session
	doAdopt                // it gives that session to a client
)

// action packs kind, a and b.
type action uint32

func act(k kind, a, b int) action { return action(k)<<16 | action(a)<<8 | action(b) }

func (a action) split() (kind, int, int) { return kind(a >> 16), int(a >> 8 & 255), int(a & 255) }

// Model makes the steps of a world.
type Model struct {
	World
	mut   Mutant
	want  set // the violations that count
	cache *stateCache
	sym   *symmetry
	buf   []byte
	next  func(action, *state) // gets each successor
	now   state                // the successor that is being made
}

// view is the replicated state that node i has applied.
func (m *Model) view(s *state, i int) *cachedState {
	return &m.cache.states[s.chain[s.nodes[i].applied]]
}

func (m *Model) newest(s *state) *cachedState { return &m.cache.states[s.head()] }

func (m *Model) isDataNode(i int) bool { return m.Witness&(1<<i) == 0 }

// try yields the successor that f makes. f returns false if the action is not possible.
func (m *Model) try(s *state, a action, f func(*state) bool) {
	if m.Skip>>(a>>16)&1 != 0 {
		return
	}
	m.now = *s
	if f(&m.now) {
		m.afterAction(s, &m.now)
		m.next(a, &m.now)
	}
}

// successors yields every successor of s.
func (m *Model) successors(s *state) {
	for i := range m.Nodes {
		m.nodeSuccessors(s, i)
	}
	m.try(s, act(doBegin, 0, 0), m.begin)
	m.elections(s)
	m.changes(s)
}

// nodeSuccessors yields the successors by actions of node i.
func (m *Model) nodeSuccessors(s *state, i int) {
	n := &s.nodes[i]
	if s.left.wipes > 0 {
		m.try(s, act(doWipe, i, 0), func(t *state) bool { return m.wipe(t, i) })
	}
	if n.up == 0 {
		m.try(s, act(doRestart, i, 0), func(t *state) bool { return m.restart(t, i) })
		if s.left.rollbacks > 0 {
			m.try(s, act(doRollback, i, 0), func(t *state) bool { return m.rollback(t, i) })
		}
		return
	}
	one := func(k kind, f func(*state, int) bool) {
		m.try(s, act(k, i, 0), func(t *state) bool { return f(t, i) })
	}
	one(doApply, m.applyNext)
	if s.left.crashes > 0 {
		one(doCrash, m.crash)
	}
	if s.left.crashes > 0 && m.Reboots {
		m.try(s, act(doCrash, i, byCleanReboot), func(t *state) bool { return m.rebootCleanly(t, i) })
		m.try(s, act(doCrash, i, byPowerCut), func(t *state) bool { return m.cutPower(t, i) })
	}
	if m.Stops {
		m.stopSuccessors(s, i)
	}
	if m.mut == ReportBeforeFence || m.mut == OwnFenceBeforeKill {
		one(doFence, m.fenceLate)
	}
	for v := range m.Nodes {
		m.try(s, act(doRenew, i, v), func(t *state) bool { return m.renew(t, i, v) })
	}
	(n.grants | n.oldGrants).each(func(v id) {
		m.try(s, act(doExpire, i, int(v)), func(t *state) bool { return m.expire(t, i, v) })
	})
	if n.suspended == 1 {
		one(doGiveUp, m.giveUp)
	}
	if m.Evidence {
		one(doSawDeath, m.sawDeath)
	}
	if !m.isDataNode(i) || m.view(s, i).quarantined.has(s.id(i)) {
		return
	}
	one(doAttach, m.attach)
	one(doStream, m.stream)
	one(doPromote, m.promote)
	one(doPromoted, m.promoted)
	one(doStart, m.start)
	one(doAdmit, m.admit)
	one(doWrite, m.write)
	one(doRewind, m.rewind)
	one(doReload, m.reload)
	one(doSettle, m.settle)
	one(doConfirm, m.confirm)
	if m.Spares {
		one(doSpare, m.openSpare)
		one(doAdopt, m.adoptSpare)
	}
}

// canCommit reports whether raft can commit an entry now: a majority of the newest voters must be up. Each node may
// apply the entry at any later time. Partitioned nodes are nodes that apply late.
func (m *Model) canCommit(s *state) bool {
	v, up := m.newest(s).voters, 0
	v.each(func(i id) {
		if c := s.at(i); c >= 0 && s.nodes[c].up == 1 {
			up++
		}
	})
	return up >= cluster.Majority(v.count())
}

// appendEntry appends an entry to the log. It refuses if a node would be further behind than the world's Lag.
func (m *Model) appendEntry(s *state, n uint16) bool {
	if n == refused || n == s.head() || int(s.length) > m.Lag {
		return false
	}
	s.chain[s.length] = n
	s.length++
	return true
}

// propose appends a command, if raft can commit it and its guard holds.
func (m *Model) propose(s *state, k applyKey, c cluster.Command, index uint64) bool {
	return m.canCommit(s) && m.appendEntry(s, m.cache.apply(s.head(), k, c, index))
}

// applyNext has node i apply the next entry, and do at once what it demands.
func (m *Model) applyNext(s *state, i int) bool {
	n := &s.nodes[i]
	if n.applied+1 >= s.length {
		return false
	}
	old := m.view(s, i)
	n.applied++
	m.react(s, i, old)
	return true
}

// react is what a node does with its Postgres, its promise and its grants after it has applied an entry.
func (m *Model) react(s *state, i int, old *cachedState) {
	n, v := &s.nodes[i], m.view(s, i)
	if !v.members.has(s.id(i)) || v.quarantined.has(s.id(i)) { // R020, R030
		n.stop()
		n.upstream, n.upstreamEpoch, n.grants, n.oldGrants = 0, 0, 0, 0
		return
	}
	if v.config != old.config && v.primary == s.id(i) { // 4.6.a
		if m.mut != GrantsOfOldVoters || n.oldGrants == 0 {
			n.oldGrants = n.grants
		}
		n.grants = 0
	}
	if v.confirmed && m.mut != GrantsOfOldVoters {
		n.oldGrants = 0
		m.suspendUnleased(s, i) // in time, because the earlier voters still remember their grants
	}
	if v.phase == cluster.PhaseElecting {
		m.fence(s, i)
		return
	}
	if v.epoch != old.epoch { // 3.1.c
		if n.upstreamEpoch != v.epoch {
			n.upstream, n.upstreamEpoch = 0, 0
		}
		n.grants, n.oldGrants, n.forgottenGrants = 0, 0, 0
	}
}

// fence has a node fence and report (5.2). This is one step, because nothing that happens in between can change the report.
func (m *Model) fence(s *state, i int) {
	n, v := &s.nodes[i], m.view(s, i)
	if n.repE == v.election {
		return
	}
	n.promise = max(n.promise, v.election)
	pos := n.position()
	if m.mut == PositionByReceived && n.upstream != 0 {
		pos.Timeline = max(pos.Timeline, v.timeline)
	}
	n.repE, n.repTL, n.repN, n.repFlags = v.election, uint8(pos.Timeline), uint8(pos.LSN), 0
	known := n.position().Compare(n.floor()) >= 0 || m.mut == FloorForgotten
	if m.isDataNode(i) && n.n > 0 && known {
		n.repFlags |= repKnown
	}
	if v.primary == s.id(i) {
		n.repFlags |= repKilled
	}
	if m.mut == ReportBeforeFence || (m.mut == OwnFenceBeforeKill && n.pg == pgReadWrite) {
		return
	}
	if n.pg == pgReadWrite {
		n.stop()
	}
	n.upstream, n.upstreamEpoch = 0, 0
	if m.mut != GrantAfterFence {
		n.grants, n.oldGrants, n.forgottenGrants = 0, 0, 0
	}
}

// fenceLate is the second half of a fence, for mutants that report before it.
func (m *Model) fenceLate(s *state, i int) bool {
	n := &s.nodes[i]
	if n.repE == 0 || (n.upstream == 0 && n.pg != pgReadWrite) {
		return false
	}
	if n.pg == pgReadWrite {
		n.stop()
	}
	n.upstream, n.upstreamEpoch, n.grants, n.oldGrants = 0, 0, 0, 0
	return true
}

// crash ends node i's PID 1.
func (m *Model) crash(s *state, i int) bool {
	s.left.crashes--
	s.nodes[i].die()
	if m.mut == PromiseNotDurable || m.mut == PromiseLostUnregistered {
		s.nodes[i].promise = 0
	}
	return true
}

// restart starts node i's PID 1 and registers its boot. Before that a node only carries raft messages (1.13), so it makes no
// difference whether it starts late or registers late.
func (m *Model) restart(s *state, i int) bool {
	n := &s.nodes[i]
	n.up, n.stopping = 1, 0
	before := n.boot
	if before == rolledBackBit+1 {
		before = 1 // the copy was made in that boot
	}
	n.boot++
	p := m.newest(s)
	if !m.bootsMatter() { // boots make no difference in this world, but their entries need a majority all the same
		n.boot = 1
		if !m.canCommit(s) {
			return false
		}
	} else if p.members.has(s.id(i)) {
		k := applyKey{kind: uint8(doRestart), a: uint8(s.id(i)), b: n.boot}
		c := cluster.Command{Register: &cluster.Register{Inc: s.id(i).inc(), Boot: bootOf(n.boot), Boots: []cluster.Boot{bootOf(before)}, Program: program}}
		if m.mut == OldBootAccepted {
			n.boot &^= rolledBackBit
			n.boot = max(n.boot, p.boots[s.id(i)]+1)
			k.b, c.Register.Boot, c.Register.Boots[0] = n.boot, bootOf(n.boot), bootOf(p.boots[s.id(i)])
		}
		if !m.propose(s, k, c, 0) {
			return false
		}
	}
	if m.mut == PromiseLostUnregistered { // raft's commit index is not durable (PROTOCOL 1.7): the node may know less than before
		n.applied = 0
		return true
	}
	n.applied = s.length - 1
	n.repE, n.repTL, n.repN, n.repFlags = 0, 0, 0, 0 // the report was of the earlier boot
	m.forgetGrants(s, i)
	m.react(s, i, m.view(s, i))
	return true
}

// bootsMatter reports whether it makes a difference in this world which boot a node runs.
func (m *Model) bootsMatter() bool { return m.Evidence || m.Rollbacks > 0 || m.Wipes > 0 }

// forgetGrants has a mutant's voter forget its grants when it restarts. By 4.2 it must assume that it gave one.
func (m *Model) forgetGrants(s *state, i int) {
	if m.mut != RestartForgetsGrant {
		return
	}
	for p := range m.Nodes {
		s.nodes[p].forgottenGrants |= (s.nodes[p].grants | s.nodes[p].oldGrants) & s.id(i).set()
	}
}
