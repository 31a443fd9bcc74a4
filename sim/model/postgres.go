// SPDX-License-Identifier: Apache-2.0

package model

import "github.com/pgquorum/pgquorum/cluster"

// attach has node i follow the primary of its epoch (5.5.c), if both sides agree. They ask the product's CheckAttach.
func (m *Model) attach(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	u := s.at(v.primary)
	if u < 0 || u == i || n.n == 0 || v.phase == cluster.PhaseElecting || n.promise > v.epoch || (n.upstreamEpoch == v.epoch && n.upstream != 0) ||
		!v.members.has(s.id(i)) || v.quarantined.has(s.id(i)) || n.pg == pgReadWrite {
		return false
	}
	w, up := &s.nodes[u], m.view(s, u)
	if w.up == 0 || w.pg == pgDown || up.epoch != v.epoch || up.phase == cluster.PhaseElecting || w.promise > v.epoch ||
		up.boots[s.id(i)] != n.boot || !up.members.has(s.id(i)) {
		return false
	}
	end := uint8(0)
	if w.pg == pgReadWrite {
		end = w.n
	}
	if !m.fits(s.chain[w.applied], n.position(), end) {
		return false
	}
	if !n.holds(&w.wal, min(n.n, w.n)) || n.n > w.n {
		m.fail(s, brokenI12)
	}
	n.pg, n.promise = pgRecovery, max(n.promise, v.epoch)
	n.upstream, n.upstreamEpoch = uint8(u)+1, v.epoch
	m.acknowledge(s, i)
	return true
}

// fits reports whether an upstream accepts a claimed position.
func (m *Model) fits(view uint16, claim cluster.Position, end uint8) bool {
	fit := m.cache.attach(view, claim, end)
	p := &m.cache.states[view]
	switch m.mut {
	case DivergedAttached:
		return true
	case RecoveringUnchecked, SendersAndUnchecked:
		return fit == cluster.FitPrefix || end == 0
	case VoidAttached:
		return fit == cluster.FitPrefix || (claim.Timeline < p.timeline && claim.LSN <= p.elected.LSN)
	default:
		return fit == cluster.FitPrefix
	}
}

// stream has node i receive one record. If the node has diverged, it gets no valid record, but what it acknowledges still
// rises. Postgres behaves like that.
func (m *Model) stream(s *state, i int) bool {
	n := &s.nodes[i]
	if n.upstream == 0 || n.pg != pgRecovery {
		return false
	}
	w := &s.nodes[n.upstream-1]
	if w.up == 0 || w.pg == pgDown {
		return false
	}
	if n.n <= w.n && n.holds(&w.wal, n.n) {
		if n.n == w.n {
			return false
		}
		n.wal[n.n] = w.wal[n.n]
		n.n++
		m.acknowledge(s, i)
		return true
	}
	if was := w.ack[i]; w.pg == pgReadWrite && m.syncNameCounts(s, i) && was < w.n {
		w.ack[i] = was + 1
		return true
	}
	return false
}

// syncNameCounts reports whether the upstream counts what node i acknowledges: its name must be of the upstream's epoch.
func (m *Model) syncNameCounts(s *state, i int) bool {
	n := &s.nodes[i]
	u := int(n.upstream) - 1
	return m.mut == NameWithoutEpoch || n.upstreamEpoch == m.view(s, u).epoch
}

// acknowledge tells the upstream how far node i has flushed, both by Postgres and by PID 1 (5.7.c).
func (m *Model) acknowledge(s *state, i int) {
	n := &s.nodes[i]
	u := int(n.upstream) - 1
	w := &s.nodes[u]
	if w.pg != pgReadWrite || !m.syncNameCounts(s, i) {
		return
	}
	w.ack[i] = max(w.ack[i], n.n)
	if n.n >= w.restored && n.wal[n.n-1].timeline() == uint8(m.view(s, u).timeline) {
		w.flushed |= 1 << i
	}
}

// promote has the elected node leave recovery (5.6). Its WAL must end where it was elected.
func (m *Model) promote(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	if v.phase != cluster.PhasePromoting || v.primary != s.id(i) || n.pg == pgReadWrite || n.n >= maxWAL || n.promise > v.epoch {
		return false
	}
	if n.position().Timeline == v.timeline || (!m.leased(s, i) && m.mut != PromotionWithoutLease) {
		return false
	}
	if n.position().Compare(v.elected) != 0 {
		m.fail(s, brokenSwitch)
		return true
	}
	n.promise = max(n.promise, v.epoch)
	n.wal[n.n] = newRecord(v.timeline, cluster.Epoch(v.epoch))
	n.n++
	spare := n.spare
	m.readWrite(s, i)
	n.spare = spare
	return true
}

// start restarts a primary in its epoch (5.8). This is also possible after a crash in the promotion, if its record had
// reached the disk (5.6.e).
func (m *Model) start(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	if v.phase == cluster.PhaseElecting || v.primary != s.id(i) || n.pg == pgReadWrite || n.promise > v.epoch ||
		n.position().Timeline != v.timeline || v.quarantined.has(s.id(i)) {
		return false
	}
	if !m.leased(s, i) && m.mut != RestartWithoutLease {
		return false
	}
	if m.Reboots {
		if !m.mayRestart(s, i) {
			return false
		}
		m.checkRestart(s, i)
	}
	m.readWrite(s, i)
	if m.mut == RestartUnadmitted {
		return m.openGate(s, i)
	}
	return true
}

// readWrite sets what a primary has when recovery ends. Its followers connect again by themselves.
func (m *Model) readWrite(s *state, i int) {
	n, v := &s.nodes[i], m.view(s, i)
	n.stop()
	n.pg, n.upstream, n.upstreamEpoch = pgReadWrite, 0, 0
	n.shutDown, n.rebooted = 0, 0
	n.list, n.k = v.list, v.listK
	if m.mut == EmptyListAtStart {
		n.list, n.k = 0, 0
	}
	if m.mut == ListsOldD {
		d := v.state.D
		n.list, n.k = setOf(d.Set)&^s.id(i).set(), uint8(d.K)
	}
	n.restored, n.barrier = n.n, n.n
	for f := range m.Nodes {
		if o := &s.nodes[f]; o.up == 1 && o.upstream == uint8(i)+1 && o.n > 0 {
			m.acknowledge(s, f)
		}
	}
}

// promoted puts the end of the promotion into the log.
func (m *Model) promoted(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	if v.phase != cluster.PhasePromoting || v.primary != s.id(i) || n.pg != pgReadWrite {
		return false
	}
	c := cluster.Promoted{Epoch: cluster.Epoch(v.epoch), From: s.id(i).inc(), Timeline: v.timeline, Switch: v.elected.LSN}
	return m.propose(s, applyKey{kind: uint8(doPromoted), a: v.epoch}, cluster.Command{Promoted: &c}, 0)
}

// admit has a primary let clients in (5.7).
func (m *Model) admit(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	if n.pg != pgReadWrite || n.gate == 1 || v.primary != s.id(i) || (v.phase != cluster.PhasePromoted && m.mut != AdmittedEarly) ||
		!m.mayServe(s, i) || (!m.leased(s, i) && m.mut != PromotionWithoutLease && m.mut != RestartWithoutLease) {
		return false
	}
	if n.k > 0 && m.mut != AdmittedUnflushed {
		have := 0
		for f := range m.Nodes {
			if n.list.has(s.id(f)) && (n.flushed&(1<<f) != 0 || ((m.mut == SendersAsProof || m.mut == SendersAndUnchecked) && n.ack[f] >= n.restored)) {
				have++
			}
		}
		if have < int(n.k) {
			return false
		}
	}
	return m.openGate(s, i)
}

// openGate opens the gate. Clients can read everything that was there when recovery ended.
func (m *Model) openGate(s *state, i int) bool {
	n := &s.nodes[i]
	n.gate = 1
	m.recordObserved(s, i, n.restored, false)
	return true
}

// write has a client write one record.
func (m *Model) write(s *state, i int) bool {
	n := &s.nodes[i]
	if n.gate == 0 || n.suspended == 1 || s.left.writes == 0 || n.n >= maxWAL {
		return false
	}
	v := m.view(s, i)
	s.left.writes--
	n.wal[n.n] = newRecord(v.timeline, cluster.Epoch(v.epoch))
	n.n++
	return true
}

// acknowledged is how many records of primary i are acknowledged: k of the nodes that it lists have flushed them.
func (n *node) acknowledged(m *Model, s *state, i int) uint8 {
	for x := n.n; x > 0; x-- {
		have := 0
		for f := range m.Nodes {
			if n.list.has(s.id(f)) && n.ack[f] >= x {
				have++
			}
		}
		if have >= int(n.k) {
			return x
		}
	}
	return 0
}

// rewind has a node rejoin that has diverged or has no data. It records its floor first (8.4). Afterwards its WAL ends at the
// last common checkpoint, which is the first record here.
func (m *Model) rewind(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	p := s.at(v.primary)
	if p < 0 || p == i || v.phase != cluster.PhasePromoted || n.upstream != 0 || n.pg == pgReadWrite || !v.members.has(s.id(i)) || v.quarantined.has(s.id(i)) {
		return false
	}
	w := &s.nodes[p]
	if w.up == 0 || w.pg != pgReadWrite || m.view(s, p).epoch != v.epoch || m.view(s, p).phase != cluster.PhasePromoted {
		return false
	}
	if n.n == 0 { // a clone is consistent at the end of the copy
		n.floorTL, n.floorN = uint8(w.position().Timeline), w.n
	} else {
		pos := n.position()
		fit, fork := v.state.FitsState(pos, 0)
		if fit != cluster.FitDiverged {
			return false
		}
		cut := cluster.Position{LSN: min(pos.LSN, fork)}
		cut.Timeline = v.state.TimelineAt(cut.LSN, pos.Timeline)
		if cut.Compare(n.floor()) > 0 {
			n.floorTL, n.floorN = uint8(cut.Timeline), uint8(cut.LSN)
		}
	}
	n.pg, n.n, n.spare = pgDown, 1, spareNone
	n.wal = [maxWAL]record{w.wal[0]}
	return true
}
