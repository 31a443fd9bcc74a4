// SPDX-License-Identifier: Apache-2.0

package model

// The states of a spare.
const (
	spareNone = iota
	spareHeld
	spareAdopted
)

// openSpare has a gateway log in at any standby, at any time, and keep that through elections (16.33).
// Only an answer to a later probe counts for it (16.4).
func (m *Model) openSpare(s *state, i int) bool {
	n := &s.nodes[i]
	if n.pg != pgRecovery || n.spare != spareNone {
		return false
	}
	n.spare = spareHeld
	if m.mut != SpareUsedUnconfirmed {
		n.confirmed = 0
	}
	return true
}

// adoptSpare has the gateway act on a report, whatever has become of the node since.
func (m *Model) adoptSpare(s *state, i int) bool {
	n := &s.nodes[i]
	if n.spare != spareHeld || (n.confirmed == 0 && (m.mut != SpareUsedAtPromotion || n.pg != pgReadWrite)) {
		return false
	}
	n.spare = spareAdopted
	return true
}

// checkSpare has a serving node report that, and checks that a spare gets its client no further than the gate would.
func (m *Model) checkSpare(s *state, i int) {
	n := &s.nodes[i]
	if m.Spares && n.gate == 1 {
		n.confirmed = 1
	}
	if n.spare == spareAdopted && n.gate == 0 {
		m.fail(s, brokenGate)
		m.recordObserved(s, i, n.n, false)
	}
}
