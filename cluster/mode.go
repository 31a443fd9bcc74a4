// SPDX-License-Identifier: Apache-2.0

package cluster

import "slices"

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
	return !slices.ContainsFunc(s.Voters(), func(inc Incarnation) bool {
		q := v.peer(inc)
		return q == nil || !q.Linked || !q.hasFreshStatus() || q.Status.Mode != d.Mode || (inc != s.Primary() && !s.Member(inc).Witness && !v.streams(inc))
	}) && v.commitsComplete(d)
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
