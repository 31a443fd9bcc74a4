// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strings"
	"testing"
)

// TestElectRestored: the guards of Elect for restored data, and the way back (PROTOCOL 25.4, 25.6).
func TestElectRestored(t *testing.T) {
	data := Upgraded{System: 9, Major: 18, End: Position{4, 0x1000}, RestoredTo: "0/1000"}
	begin := func(s *State, cause Cause, target Incarnation) (*State, *Elect) {
		epoch := s.Epoch().Epoch + 1
		s, _ = Apply(s, 50, Command{BeginElection: &BeginElection{Epoch: epoch, Cause: cause, Target: target}})
		c := &Elect{Epoch: epoch, Election: 50, Candidate: target, Wait: WaitLease, Upgrade: &UpgradedData{Upgraded: data, Keeper: 1}}
		for i := Incarnation(1); i <= 3; i++ {
			c.Reports = append(c.Reports, Report{Inc: i, Boot: boot(i), Election: 50, Promise: epoch, Known: true, Position: Position{2, 0x3000}})
		}
		c.Reports[1].Upgraded = &c.Upgrade.Upgraded
		return s, c
	}
	for why, change := range map[string]func(*State, *Elect){
		"no restore was ordered on c": func(_ *State, c *Elect) { c.Candidate = 3 },
		"no restore was ordered on b": func(s *State, _ *Elect) { s.WayBack = &UpgradeRollback{} },
		"does not have the restored":  func(_ *State, c *Elect) { c.Reports[1].Upgraded = nil },
		"no new data":                 func(s *State, c *Elect) { c.Upgrade.System = s.System },
		"does not have all":           func(_ *State, c *Elect) { c.Reports[0].Position.LSN-- },
		"no majority":                 func(_ *State, c *Elect) { c.Reports = c.Reports[1:2] },
		"are used up":                 func(_ *State, c *Elect) { c.Reports[2].HighestTL = ^Timeline(0) },
		"own fence":                   func(_ *State, c *Elect) { c.Wait = WaitOwnFence },
	} {
		s, c := begin(baseState(), CauseRestore, 2)
		change(s, c)
		if n, ev := Apply(s, 60, Command{Elect: c}); n.Phase != PhaseElecting || !strings.Contains(ev[0].Detail, why) {
			t.Errorf("%s: %+v", why, ev)
		}
	}
	s := baseState()
	s.Level, s.ArchiveFolder = LevelRestore-1, "before"
	if n, _ := begin(s, CauseRestore, 2); n.Phase == PhaseElecting {
		t.Error("a restore begins although older nodes would apply it differently")
	}
	s.Level = LevelRestore
	s, c := begin(s, CauseRestore, 2)
	s, ev := Apply(s, 60, Command{Elect: c})
	if s.System != 9 || letters(s.D.Set) != "b" || s.LosslessSince() != 3 || s.ArchiveFolder != "00000009" || !s.KeepsRollbackData(1) || !s.Outdated(DiskPresent, 7) {
		t.Fatalf("%+v: %+v", ev, s)
	}
	s, c = begin(s, s.WayBack.UndoCause(), 1)
	c.Upgrade, c.Back, c.Reports[0].Back = nil, true, true
	if s, ev = Apply(s, 70, Command{Elect: c}); s.System != 7 || s.ArchiveFolder != "before" || !strings.Contains(ev[0].Detail, "before the restore") {
		t.Errorf("%+v: %+v", ev, s)
	}
}
