// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

func (s *State) applyChangeD(index uint64, c ChangeD) (string, error) {
	switch {
	case s.Phase != PhasePromoted || c.Epoch != s.Epoch().Epoch:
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
		// Existing members may stay: otherwise a quarantined one would block every change.
		if m := s.Member(inc); !slices.Contains(s.D.Set, inc) && (m == nil || m.Witness || m.Quarantined || !s.IsVoter(inc)) {
			return "", fmt.Errorf("%s is not a data voter", s.NameOf(inc))
		}
	}
	d := c.D
	d.Set = slices.Clone(d.Set)
	s.Pending, s.Reverting = &d, false
	return s.recordDurability(index, "change_d", c.Rule, d), nil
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
	case s.Phase != PhasePromoted || c.Epoch != s.Epoch().Epoch:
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
	switch {
	case s.Pending == nil:
	case !slices.Contains(s.Pending.Set, primary):
		s.Reverting = true
	case !slices.Contains(s.D.Set, primary):
		s.Reverting = false
	}
}

func (s *State) applySettleD(index uint64, c SettleD) (string, error) {
	if s.Phase != PhasePromoted || c.Epoch != s.Epoch().Epoch || c.From != s.Primary() {
		return "", fmt.Errorf("not from the promoted primary")
	}
	if s.Pending == nil {
		return "", fmt.Errorf("nothing pending")
	}
	target := *s.Pending
	if s.Reverting {
		target = s.D
	}
	if !c.X.Equal(target) {
		return "", fmt.Errorf("not the pending target")
	}
	if !slices.Contains(target.Set, c.From) {
		return "", fmt.Errorf("the primary is not in the target")
	}
	s.D, s.Pending, s.Reverting = target, nil, false
	s.NeedsCopy = s.NeedsCopy && target.K == 0
	return s.recordDurability(index, "settle_d", "", target), nil
}
