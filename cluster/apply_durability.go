// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// Changes of synchronous replication: of the durability set, and of k, the number of its standbys that a commit needs.
//
// Postgres cannot switch at one instant, so a change takes two commands (PROTOCOL 3.3):
//
//  1. ChangeD makes the new durability pending. From now on a commit may have been acknowledged under either one, and an
//     election has to hear from enough nodes of both.
//  2. The primary reloads Postgres, and waits until a record written after that, the "barrier", is acknowledged under the
//     new durability. WAL is a sequence, so all earlier commits then satisfy it too.
//  3. SettleD puts the new durability in force, and forgets the old one.
//
// RevertD turns a pending change around: steps 2 and 3 then lead back to the old durability.
//
// The durability set is the primary with its synchronous standbys, and State.D is the durability in force. A
// quarantined member takes no part any more, as after its volume was rolled back. The voters are confirmed once the
// primary's lease no longer rests on those from before a change.

func (s *State) applyChangeD(index uint64, c ChangeD) (string, error) {
	switch {
	case !s.promotedIn(c.Epoch):
		return "", fmt.Errorf("not in epoch %d's settled phase", c.Epoch)
	case s.Pending != nil:
		return "", fmt.Errorf("another change is pending")
	case !s.VotersConfirmed():
		return "", fmt.Errorf("voters not confirmed")
	case !slices.Contains(c.D.Set, s.Primary()):
		return "", fmt.Errorf("the primary is not in the new set")
	case c.D.K < 0 || c.D.K >= len(c.D.Set):
		return "", fmt.Errorf("k %d of %d nodes", c.D.K, len(c.D.Set))
	case c.D.Mode != ModeQuorum && c.D.Mode != ModeAsync:
		return "", fmt.Errorf("unknown mode %q", c.D.Mode)
	case !strictlyAscending(c.D.Set): // a node that is named twice would count twice
		return "", fmt.Errorf("the set is not sorted or names a node twice")
	case !s.changesOneMember(c.D):
		return "", fmt.Errorf("more than one member changes")
	}
	for _, inc := range c.D.Set {
		// Only newcomers are checked. Otherwise a quarantined member of the set would block every change.
		isNewcomer := !slices.Contains(s.D.Set, inc)
		if isNewcomer && !s.isDataVoter(inc) {
			return "", fmt.Errorf("%s is not a data voter", s.NameOf(inc))
		}
	}
	d := c.D
	d.Set = slices.Clone(d.Set)
	s.Pending, s.Reverting = &d, false
	return s.recordDurability(index, "change_d", c.Rule, d), nil
}

// isDataVoter reports whether a node is a voter that has data and is not quarantined.
func (s *State) isDataVoter(inc Incarnation) bool {
	m := s.Member(inc)
	if m == nil || m.Witness || m.Quarantined {
		return false
	}
	return s.IsVoter(inc)
}

// recordDurability appends a durability change to the history and returns its description.
func (s *State) recordDurability(index uint64, what string, rule RuleID, d Durability) string {
	names := make([]NodeName, 0, len(d.Set))
	for _, inc := range d.Set {
		names = append(names, s.NameOf(inc))
	}
	text := fmt.Sprintf("%s: %d of %v beside the primary", d.Mode, d.K, names)
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: what, Rule: rule, Detail: text})
	return text
}

func (s *State) applyRevertD(c RevertD) (string, error) {
	switch {
	case !s.promotedIn(c.Epoch):
		return "", fmt.Errorf("not in epoch %d's settled phase", c.Epoch)
	case s.Pending == nil || s.Reverting:
		return "", fmt.Errorf("nothing to revert")
	case !slices.Contains(s.D.Set, s.Primary()):
		return "", fmt.Errorf("the primary is not in the old set")
	}
	s.Reverting = true
	return "", nil
}

// strictlyAscending reports whether a set is sorted and has no duplicates.
func strictlyAscending(set []Incarnation) bool {
	for i := 1; i < len(set); i++ {
		if set[i-1] >= set[i] {
			return false
		}
	}
	return true
}

// inheritPending decides whether a newly elected primary completes a pending change or reverts it (PROTOCOL 3.3.b). The
// primary must be in the resulting set; if it is in both, the direction is unchanged.
func (s *State) inheritPending(primary Incarnation) {
	if s.Pending == nil {
		return
	}
	switch {
	case !slices.Contains(s.Pending.Set, primary):
		s.Reverting = true
	case !slices.Contains(s.D.Set, primary):
		s.Reverting = false
	}
}

func (s *State) applySettleD(index uint64, c SettleD) (string, error) {
	if !s.promotedIn(c.Epoch) || c.From != s.Primary() {
		return "", fmt.Errorf("not from the promoted primary")
	}
	if s.Pending == nil {
		return "", fmt.Errorf("nothing pending")
	}
	target := *s.Pending
	if s.Reverting {
		target = s.D
	}
	if !c.X.Equal(target) { // the change may have been reverted since the primary wrote its barrier
		return "", fmt.Errorf("not the pending target")
	}
	if !slices.Contains(target.Set, c.From) {
		return "", fmt.Errorf("the primary is not in the target")
	}
	s.putInForce(target)
	s.NeedsCopy = s.NeedsCopy && target.K == 0 // a new cluster lets clients in once it has a synchronous standby
	return s.recordDurability(index, "settle_d", "", target), nil
}

// putInForce makes d the only durability, and ends any pending change.
func (s *State) putInForce(d Durability) {
	s.D = d
	s.Pending = nil
	s.Reverting = false
}
