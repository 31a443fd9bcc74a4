// SPDX-License-Identifier: Apache-2.0

package cluster

// The change between quorum mode, in which a commit waits for standbys, and async mode, in which it does not. A user
// orders it by restarting the nodes one by one with another PGQUORUM_DURABILITY. The raft leader then makes it like any
// other change of durability.
//
// The durability in force (State.D) has the mode, the set of synchronous nodes, and the number K of standbys that a
// commit needs. A change of it ends with a barrier, a WAL record that must be acknowledged under the new one.

// ModeInForce is the mode that holds for every commit acknowledged now (PROTOCOL 3.5.c).
func (s *State) ModeInForce() Mode {
	if s.Async() {
		return ModeAsync
	}
	return ModeQuorum
}

// otherMode returns the durability in force with the other mode.
func (s *State) otherMode() Durability {
	d := s.D
	d.Mode = ModeAsync
	if s.Async() {
		d.Mode = ModeQuorum
	}
	return d
}

// mayChangeMode reports whether every voter asks for the other mode, and streams (PROTOCOL 3.9). Quorum mode needs the
// standbys for its barrier. In async mode, a former primary that had not rejoined could win, and bring back transactions
// that a gateway has reported as not committed.
func (v *LeaderView) mayChangeMode() bool {
	s, d := v.State, v.State.otherMode()
	for _, inc := range s.Voters() {
		voter := v.peer(inc)
		if voter == nil || !voter.isHeard() || voter.Status.Mode != d.Mode {
			return false
		}
		isStandby := inc != s.Primary() && !s.Member(inc).Witness
		if isStandby && !v.streams(inc) {
			return false
		}
	}
	return v.commitsComplete(d)
}

// commitsComplete reports whether enough standbys stream for a durability.
func (v *LeaderView) commitsComplete(d Durability) bool {
	return d.Mode == ModeAsync || v.liveCopies(d) > d.K
}

func (v *LeaderView) changeMode() LeaderOutcome {
	d := v.State.otherMode()
	o := v.proposeDurability("M340", d)
	if o.Command != nil {
		o.Why = "every voter asks for PGQUORUM_DURABILITY=" + string(d.Mode)
	}
	return o
}
