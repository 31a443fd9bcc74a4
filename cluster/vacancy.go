// SPDX-License-Identifier: Apache-2.0

package cluster

import "slices"

// A member normally leaves the durability set before its replacement joins, which takes a barrier that a standby
// acknowledges. If none streams, only the replacement could. So the member leaves the cluster first, and its place in the
// set stays vacant: it counts for coverage like a node that never reports (PROTOCOL 9.15).
//
// The durability set (State.D.Set) is the primary with its synchronous standbys, of which a commit needs K. A barrier
// is a WAL record that must be acknowledged under the changed set. Coverage means that an election has heard so many of
// the set that one of them has every acknowledged commit.

// vacancies are the places in the durability set whose members have left the cluster.
func (s *State) vacancies() []Incarnation {
	return slices.DeleteFunc(slices.Clone(s.D.Set), func(i Incarnation) bool { return s.Member(i) != nil })
}

// changesOneMember reports whether d is one step away from the durability in force. Vacant places may all be given up or
// filled at once, as a barrier may need several newcomers.
func (s *State) changesOneMember(d Durability) bool {
	staying := Count(s.D.Set, d.Set)
	leaving := len(s.D.Set) - staying
	joining := len(d.Set) - staying
	if leaving+joining <= 1 {
		return true
	}
	vacant := s.vacancies()
	vacanciesEnded := len(vacant) - Count(vacant, d.Set)
	onlyEndsVacancies := leaving == vacanciesEnded && joining <= vacanciesEnded
	return onlyEndsVacancies && s.Level >= LevelVacancy
}

// memberToVacate returns a replaced member that could not leave the durability set, for lack of standbys.
func (v *LeaderView) memberToVacate() *Member {
	if v.State.Level < LevelVacancy || !v.LacksSyncStandbys() {
		return nil
	}
	replaced := v.replacedMember()
	if replaced == nil || !v.State.InSets(replaced.Inc) {
		return nil
	}
	without := v.State.D.Without(replaced.Inc)
	canLeaveNormally := v.liveCopies(without) > without.K
	if canLeaveNormally {
		return nil
	}
	return replaced
}

func (v *LeaderView) vacate() LeaderOutcome {
	// ShortFor is for how long commits have lacked synchronous standbys.
	if v.ShortFor < ReplacedAfter {
		return wait("a replaced member leaves once a standby streams")
	}
	o := v.proposeMemberChange("M205", Remove, *v.memberToVacate())
	o.Conf.Vacates = true
	return o
}

// withoutVacancies returns the durability in which voters that have caught up take the vacant places, and the other
// places are given up. ok is false if there is none, or if no barrier could be acknowledged then.
func (v *LeaderView) withoutVacancies() (d Durability, ok bool) {
	d, vacant := v.State.D, v.State.vacancies()
	if len(vacant) == 0 {
		return d, false
	}
	ready := v.caughtUpMembers(true)
	for i, inc := range vacant {
		d = d.Without(inc)
		if i < len(ready) {
			d = d.With(ready[i])
		}
	}
	return d, v.commitsComplete(d)
}
