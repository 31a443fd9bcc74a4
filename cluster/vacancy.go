// SPDX-License-Identifier: Apache-2.0

package cluster

import "slices"

// A member normally leaves the durability set before its replacement joins, which takes a barrier that a standby
// acknowledges. If none streams, only the replacement could. So the member leaves the cluster first, and its place in the
// set stays vacant: it counts for coverage like a node that never reports (PROTOCOL 9.15).

// vacancies are the places in the durability set whose members have left the cluster.
func (s *State) vacancies() []Incarnation {
	return slices.DeleteFunc(slices.Clone(s.D.Set), func(i Incarnation) bool { return s.Member(i) != nil })
}

// changesOneMember reports whether d is one step away from the durability in force. Vacant places may all be given up or
// filled at once, as a barrier may need several newcomers.
func (s *State) changesOneMember(d Durability) bool {
	kept, vacant := Count(s.D.Set, d.Set), s.vacancies()
	leave, join, closed := len(s.D.Set)-kept, len(d.Set)-kept, len(vacant)-Count(vacant, d.Set)
	return leave+join <= 1 || (s.Level >= LevelVacancy && leave == closed && join <= closed)
}

// memberToVacate returns a replaced member that could not leave the durability set, for lack of standbys.
func (v *LeaderView) memberToVacate() *Member {
	o := v.replacedMember()
	if o == nil || v.State.Level < LevelVacancy || !v.State.InSets(o.Inc) || !v.LacksSyncStandbys() {
		return nil
	}
	if d := v.State.D.Without(o.Inc); v.liveCopies(d) > d.K {
		return nil
	}
	return o
}

func (v *LeaderView) vacate() LeaderOutcome {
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
