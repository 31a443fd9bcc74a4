// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

// TestDemote: no primary follows the one that a demotion names (PROTOCOL 23.12).
func TestDemote(t *testing.T) {
	s := baseState()
	epoch := s.Epoch().Epoch
	demote, elect := Command{Demote: &Demote{Epoch: epoch}}, Command{BeginElection: &BeginElection{Epoch: epoch + 1, Cause: CauseOperator}}
	s.Level = LevelDemote - 1
	if n, _ := Apply(s, 60, demote); n != s {
		t.Error("it is demoted although older nodes would go on")
	}
	s.Level = LevelDemote
	electing, _ := Apply(s, 60, elect)
	if n, _ := Apply(electing, 61, demote); n.Demoted != nil {
		t.Error("it is demoted during an election")
	}
	s, events := Apply(s, 60, demote)
	if s.Demoted == nil || s.Demoted.Primary != s.Primary() {
		t.Fatalf("%+v", events)
	}
	if n, _ := Apply(s, 61, elect); n != s {
		t.Error("an election follows the demotion")
	}
}
