// SPDX-License-Identifier: Apache-2.0

package model

// isPermissiveEntry reports whether the entry after seen only says that a node has started or has been promoted. Such an entry lets a
// node do more and forbids nothing, so the model has all nodes apply it at once.
func (m *Model) isPermissiveEntry(s *state, seen uint8) bool {
	a, b := &m.cache.states[s.chain[seen]], &m.cache.states[s.chain[seen+1]]
	return a.epoch == b.epoch && a.primary == b.primary && a.config == b.config && a.members == b.members && a.quarantined == b.quarantined && a.pending == b.pending &&
		a.reverting == b.reverting && a.set == b.set && a.confirmed == b.confirmed && a.election == b.election
}

// normalise clears everything that can have no effect any more.
func (m *Model) normalise(s *state) {
	old := true // an older epoch's primary may still tell clients something
	for i := range m.Nodes {
		n := &s.nodes[i]
		for n.up == 1 && n.applied+1 < s.length && m.isPermissiveEntry(s, n.applied) {
			n.applied++
		}
		if v := m.view(s, i); n.up == 1 && v.primary == s.id(i) && v.epoch < m.newest(s).epoch {
			old = false
		}
	}
	if old {
		s.electedWAL, s.electedN = [maxWAL]record{}, 0
	}
	m.trim(s)
	election := m.newest(s).election
	for i := range m.Nodes {
		n := &s.nodes[i]
		for j := n.n; j < maxWAL; j++ {
			n.wal[j] = 0
		}
		if n.repE != 0 && n.repE != election && m.mut != OldReports && m.view(s, i).election == 0 {
			n.repE, n.repTL, n.repN, n.repFlags = 0, 0, 0, 0
		}
		if n.floorN != 0 && n.position().Compare(n.floor()) >= 0 {
			n.floorTL, n.floorN = 0, 0
		}
	}
}

// trim forgets the entries that every running node has applied. A node that is down applies all entries when it starts.
func (m *Model) trim(s *state) {
	low := s.length - 1
	for i := range m.Nodes {
		if n := &s.nodes[i]; n.up == 1 {
			low = min(low, n.applied)
		}
	}
	if low > 0 {
		copy(s.chain[:], s.chain[low:s.length])
		s.length -= low
		for i := range m.Nodes {
			if n := &s.nodes[i]; n.up == 1 {
				n.applied -= low
			}
		}
	}
	for i := s.length; i < maxChain; i++ {
		s.chain[i] = 0
	}
}
