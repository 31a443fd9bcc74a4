// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
)

// Applies changes of membership, and an operator's decisions about the names that may join.
//
// A change of voters does not end with its entry. The primary's lease may still rest on a majority of the old voters,
// which need not overlap with a majority of later ones. So State.Configs keeps both configurations, and an election
// needs a majority of each, until the primary has renewed its lease and says so with ConfirmVoters (PROTOCOL 4.6).
//
// A member is an incarnation (Inc), the identity of one volume: with an empty volume, a node keeps its name and is
// another member. A quarantined one takes no part any more. The durability set is the primary with its synchronous
// standbys. Level is the version of these rules that all members know.

// ApplyConf applies a membership change, as Apply does a command. If its guard fails, ok is false, and raft must be
// given an empty change instead (PROTOCOL 2.4).
func ApplyConf(s *State, index uint64, c MemberChange) (n *State, events []Event, ok bool) {
	n = s.Clone()
	if err := cmp.Or(s.checkLevel(string(c.Kind)), n.applyConf(index, c)); err != nil {
		return s, []Event{{Kind: "rejected", Detail: string(c.Kind) + ": " + err.Error(), Rule: c.Rule}}, false
	}
	return n, []Event{{Kind: string(c.Kind), Detail: string(c.Member.Name) + " " + c.Member.Inc.String(), Rule: c.Rule}}, true
}

func (s *State) applyConf(index uint64, c MemberChange) error {
	switch {
	case !s.promotedIn(c.Epoch):
		return fmt.Errorf("not in epoch %d's settled phase", c.Epoch)
	case !s.VotersConfirmed():
		return fmt.Errorf("voters not confirmed")
	case s.Pending != nil:
		return fmt.Errorf("a change of durability is pending")
	}
	have := s.Member(c.Member.Inc)
	switch c.Kind {
	case AddLearner:
		return s.addLearner(c, have)
	case AddVoter:
		return s.addVoter(index, c, have)
	case Remove:
		return s.removeMember(index, have, c.Vacates && s.Level >= LevelVacancy)
	default:
		return fmt.Errorf("unknown change %q", c.Kind)
	}
}

// addVoter gives a learner its vote. Member.Learner marks a read replica, which never gets one.
func (s *State) addVoter(index uint64, c MemberChange, have *Member) error {
	awaitsVote := have != nil && !have.Voter && !have.Learner
	if !awaitsVote || have.Quarantined {
		return fmt.Errorf("%s is not a learner in good standing", c.Member.Inc)
	}
	have.Voter = true
	voters := append(slices.Clone(s.Voters()), have.Inc)
	slices.Sort(voters)
	s.Configs = append(slices.Clone(s.Configs), VoterConfig{Index: index, Voters: voters})
	return nil
}

// addLearner makes a node a member without a vote. have is the member that has its incarnation already, or nil.
func (s *State) addLearner(c MemberChange, have *Member) error {
	if c.Member.Inc == 0 || c.Member.Name == "" { // raft has no node 0
		return fmt.Errorf("a member needs an incarnation and a name")
	}
	if err := c.Member.Meets(s.Needs()); err != nil {
		return fmt.Errorf("%s: %w", c.Member.Name, err)
	}
	if why := s.ExclusionReason(c.Member.Name, c.Member.Inc); why != "" {
		return fmt.Errorf("%s", why)
	}
	if have != nil {
		return fmt.Errorf("%s is a member already", c.Member.Inc)
	}
	if o := s.MemberNamed(c.Member.Name); o != nil {
		return fmt.Errorf("%s is still a member as %s", c.Member.Name, o.Inc)
	}
	m := c.Member
	m.Voter, m.Quarantined, m.GivenUp = false, false, 0
	m.Learner = m.Learner && s.Level >= LevelLearner
	s.Members = append(s.Members, m)
	slices.SortFunc(s.Members, func(a, b Member) int {
		if a.Inc < b.Inc {
			return -1
		}
		return 1
	})
	return nil
}

// removeMember removes a member for good. If vacates is true, it may still be in the durability set: see vacancy.go.
func (s *State) removeMember(index uint64, have *Member, vacates bool) error {
	switch {
	case have == nil:
		return fmt.Errorf("not a member")
	case have.Inc == s.Primary():
		return fmt.Errorf("%s is the primary", have.Name)
	case s.InSets(have.Inc) && !vacates:
		return fmt.Errorf("%s is in the durability set", have.Name)
	}
	inc, voter := have.Inc, have.Voter // have points into s.Members, which is about to shift
	// The data from before the last upgrade or restore leaves with this member, so that cannot be undone any more.
	if s.KeepsRollbackData(inc) {
		s.WayBack = nil
	}
	s.Members = slices.DeleteFunc(s.Members, func(m Member) bool { return m.Inc == inc })
	s.Removed = append(s.Removed, inc)
	if n := len(s.Removed) - removedMax; n > 0 {
		s.Removed = slices.Delete(s.Removed, 0, n)
	}
	if voter {
		voters := slices.DeleteFunc(slices.Clone(s.Voters()), func(i Incarnation) bool { return i == inc })
		s.Configs = append(slices.Clone(s.Configs), VoterConfig{Index: index, Voters: voters})
	}
	s.raiseLevel(index) // it may have been the last one with an older program
	return nil
}

func (s *State) applyConfirmVoters(c ConfirmVoters) error {
	if len(s.Configs) == 0 {
		return fmt.Errorf("no configuration")
	}
	if !s.promotedIn(c.Epoch) || c.From != s.Primary() {
		return fmt.Errorf("not from the promoted primary")
	}
	if s.Configs[len(s.Configs)-1].Index != c.Config {
		return fmt.Errorf("configuration %d is not the newest", c.Config)
	}
	s.confirmVoters()
	return nil
}

// confirmVoters forgets all configurations but the newest. No lease may rest on the others any more.
func (s *State) confirmVoters() { s.Configs = s.Configs[len(s.Configs)-1:] }

// applyNameRequest records an operator's `member add` or `member remove`.
func (s *State) applyNameRequest(index uint64, o NameRequest) (string, error) {
	switch {
	case !o.Name.Valid():
		return "", fmt.Errorf("a node's name %s", NodeNameRule)
	case o.Out && s.NameOf(s.Primary()) == o.Name:
		return "", fmt.Errorf("%s is the primary", o.Name)
	case slices.Contains(s.Names, o):
		return "known order", nil
	}
	names := append(slices.DeleteFunc(s.Names, func(n NameRequest) bool { return n.Name == o.Name }), o)
	s.Names = names[max(0, len(names)-namesMax):]
	d := "an operator adds " + string(o.Name)
	if o.Out {
		d = "an operator removes " + string(o.Name)
	}
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: "order_name", Detail: d})
	return d, nil
}

// Dismissed reports whether an operator has removed this name. Its member may not have left yet.
func (s *State) Dismissed(n NodeName) bool {
	return slices.Contains(s.Names, NameRequest{Name: n, Out: true})
}

// MayJoin reports whether a new node may use a name: an operator has added it, a member has it, or PGQUORUM_PEERS lists
// it.
func (s *State) MayJoin(n NodeName, listed bool) bool {
	if s.Dismissed(n) {
		return false
	}
	wasAdded := slices.Contains(s.Names, NameRequest{Name: n})
	return listed || wasAdded || s.MemberNamed(n) != nil
}

// ExclusionReason returns why a node is excluded from the cluster, or "" if it is a member or may become one.
func (s *State) ExclusionReason(n NodeName, inc Incarnation) string {
	switch m := s.Member(inc); {
	case m != nil && m.GivenUp != 0:
		return fmt.Sprintf("an operator forced the cluster to continue without %s, whose volume may have commits that are nowhere else: it is left "+
			"unchanged. To bring the node back, move its volume aside", n)
	case m != nil:
		return ""
	case s.Dismissed(n):
		return fmt.Sprintf("an operator removed %s from the cluster; its data is left unchanged. To add it again: `pgquorum member add %s` on "+
			"another node, and move this volume aside", n, n)
	case s.WasRemoved(inc):
		return fmt.Sprintf("the member %s with this volume was removed from the cluster, or another took its place: move this volume aside", n)
	}
	return ""
}

// LinkRefusal returns why a node with this state refuses a peer's link, or "". final means that the peer's volume can
// never return.
//
// A removed name is refused only by a node that is up to date. Any other may have missed that the name was added again,
// and the peer may be the leader from which alone it can learn that.
func (s *State) LinkRefusal(n NodeName, inc Incarnation, upToDate bool) (why string, final bool) {
	why = s.ExclusionReason(n, inc)
	volumeIsKnown := s.WasRemoved(inc) || s.Member(inc) != nil
	final = why != "" && volumeIsKnown
	if !final && !upToDate {
		return "", false
	}
	return why, final
}
