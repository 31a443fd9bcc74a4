// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strings"
	"testing"
)

// TestElectUpgraded: the guards of Elect for an epoch with other data (PROTOCOL 20.6, 20.8).
func TestElectUpgraded(t *testing.T) {
	data := Upgraded{System: 9, Major: 18, End: Position{5, 0x5000}}
	election := func(cause Cause, target Incarnation) *State {
		s := baseState()
		s.Phase, s.Election = PhaseElecting, Election{Epoch: 3, Index: 50, Cause: cause, Target: target}
		s.WayBack = nil
		return s
	}
	elect := func() *Elect {
		c := &Elect{Epoch: 3, Election: 50, Candidate: 1, Wait: WaitOwnFence, Rule: "F212", Upgrade: &UpgradedData{Upgraded: data, Keeper: 3}}
		for i := Incarnation(1); i <= 3; i++ {
			r := Report{Inc: i, Boot: boot(i), Election: 50, Promise: 3, Known: true, Position: Position{2, 0x3000}, HighestTL: 2, Eligible: true}
			if i < 3 {
				r.Upgraded = &data
			}
			c.Reports = append(c.Reports, r)
		}
		c.Reports[0].Killed, c.Reports[0].Known = true, false
		return c
	}
	apply := func(s *State, c *Elect) (*State, string) {
		n, ev := Apply(s, 60, Command{Elect: c})
		return n, ev[0].Detail
	}
	s, detail := apply(election(CauseUpgrade, 1), elect())
	if s.System != 9 || s.Primary() != 1 || letters(s.D.Set) != "ab" || s.D.K != 1 || s.WayBack == nil || s.Phase != PhasePromoting || len(s.Lineage()) != 1 {
		t.Fatalf("%s: %+v", detail, s)
	}
	for why, change := range map[string]func(*Elect){
		"fewer than two nodes": func(c *Elect) { c.Reports[1].Upgraded = nil },
		"does not have all":    func(c *Elect) { c.Reports[2].Position.LSN-- },
		"no new data": func(c *Elect) {
			c.Upgrade.System = 7
			c.Reports[0].Upgraded = &c.Upgrade.Upgraded
			c.Reports[1].Upgraded = &c.Upgrade.Upgraded
		},
		"no upgrade was": func(c *Elect) { c.Candidate = 2 },
	} {
		c := elect()
		change(c)
		if n, detail := apply(election(CauseUpgrade, 1), c); n.System == 9 || !strings.Contains(detail, why) {
			t.Errorf("%s: %s", why, detail)
		}
	}
	s.Phase, s.Election = PhaseElecting, Election{Epoch: 4, Index: 70, Cause: CauseUndo, Target: 3}
	back := elect()
	back.Epoch, back.Election, back.Candidate, back.Upgrade, back.Back = 4, 70, 3, nil, true
	for i := range back.Reports {
		r := &back.Reports[i]
		r.Election, r.Promise, r.Upgraded = 70, 4, nil
	}
	if n, detail := apply(s, back); n.Epoch().Epoch == 4 || !strings.Contains(detail, "does not have the old data") {
		t.Errorf("rollback without the data: %s", detail)
	}
	back.Reports[2].Back = true
	if n, detail := apply(s, back); n.Epoch().Epoch != 4 || n.System != 7 || n.Primary() != 3 || !n.Epoch().Lossy || n.WayBack != nil || !n.Outdated(DiskPresent, 9) {
		t.Errorf("rollback: %s: %+v", detail, n)
	}
}

// TestFinishUpgrade: the old data is released once, and only for the upgrade that the operator saw. Until then its node
// cannot be removed.
func TestFinishUpgrade(t *testing.T) {
	s := baseState()
	s.WayBack = &UpgradeRollback{Keeper: 3, System: 6, Next: 7, Major: 18}
	v := &LeaderView{State: s}
	if why := v.RemovalBlocker(s.Member(3)); !strings.Contains(why, "upgrade --finish") {
		t.Errorf("the keeper may be removed: %q", why)
	}
	for _, c := range []struct {
		system SystemID
		done   bool
	}{{8, false}, {7, true}, {7, false}} {
		n, ev := Apply(s, 60, Command{FinishUpgrade: &FinishUpgrade{System: c.system}})
		if done := ev[0].Kind != "rejected"; done != c.done || done && n.WayBack != nil {
			t.Errorf("system %d: %+v", c.system, ev)
		}
		s = n
	}
	if free := s.FreeTimeline(9); free <= 9 || !s.Assigned(free) {
		t.Errorf("timeline %d after 9", free)
	}
}

// TestElectUpgradedCopy: a node is its own keeper only if no other has acknowledged commits, and only from the level that
// knows of that (PROTOCOL 20.15).
func TestElectUpgradedCopy(t *testing.T) {
	data := Upgraded{System: 9, Major: 18, End: Position{5, 0x5000}}
	for _, c := range []struct {
		want   string
		change func(*State, *Elect)
	}{
		{"a leads epoch 3 with the data of Postgres 18", func(*State, *Elect) {}},
		{"fewer than two nodes", func(s *State, _ *Elect) { s.Level = LevelUpgradeCopy - 1 }},
		{"fewer than two nodes", func(s *State, _ *Elect) { s.D.Set = []Incarnation{1, 2} }},
		{"fewer than two nodes", func(s *State, _ *Elect) { s.Pending = &Durability{Set: []Incarnation{1, 2}, K: 1, Mode: ModeQuorum} }},
		{"fewer than two nodes", func(_ *State, e *Elect) { e.Upgrade.Keeper = 0 }},
		{"fewer than two nodes", func(_ *State, e *Elect) { e.Reports[0].Upgraded = nil }},
		{"do not cover", func(_ *State, e *Elect) { e.Reports[0].Known = false }},
	} {
		s := baseState()
		s.Phase, s.Election = PhaseElecting, Election{Epoch: 3, Index: 50, Cause: CauseUpgrade, Target: 1}
		s.D = Durability{Set: []Incarnation{1}, Mode: ModeQuorum}
		e := &Elect{Epoch: 3, Election: 50, Candidate: 1, Wait: WaitLease, Rule: "F212", Upgrade: &UpgradedData{Upgraded: data, Keeper: 1}}
		for i := Incarnation(1); i <= 2; i++ {
			e.Reports = append(e.Reports, Report{Inc: i, Boot: boot(i), Election: 50, Promise: 3, Known: true, Position: Position{2, 0x3000}, HighestTL: 2, Eligible: true})
		}
		e.Reports[0].Upgraded = &data
		c.change(s, e)
		n, events := Apply(s, 60, Command{Elect: e})
		if !strings.Contains(events[0].Detail, c.want) {
			t.Errorf("%s: %s", c.want, events[0].Detail)
		}
		if n.System == data.System && (!n.KeepsRollbackData(1) || n.WayBack.End != e.Reports[0].Position || n.Epoch().Lossy) {
			t.Errorf("the way back is %+v, in epoch %+v", n.WayBack, n.Epoch())
		}
	}
}
