// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// takeKeyStep applies a step, and reports whether it was accepted. No step may change the old state or reveal a seed.
func takeKeyStep(t *testing.T, s *State, c RotateKeys) (*State, bool) {
	t.Helper()
	before := s.Encode()
	n, events := Apply(s, 10+s.KeyStep(), Command{RotateKeys: &c})
	if !bytes.Equal(before, s.Encode()) {
		t.Fatalf("%+v modifies the old state", c)
	}
	if shown := fmt.Sprint(events, n.History); strings.Contains(shown, "secret") {
		t.Fatalf("a seed is shown: %s", shown)
	}
	return n, events[0].Kind != "rejected"
}

func TestRotateKeysSteps(t *testing.T) {
	if _, ok := takeKeyStep(t, &State{Level: LevelConfig - 1, Seed: "secret1"}, RotateKeys{Next: "secret2"}); ok {
		t.Error("a rotation begins while older nodes may run")
	}
	s := &State{Level: LevelConfig, Seed: "secret1"}
	for _, c := range []struct {
		what     string
		step     RotateKeys
		accepted bool
		trusted  []KeySeed
	}{
		{"finish first", RotateKeys{}, false, []KeySeed{{1, "secret1"}}},
		{"begin", RotateKeys{Next: "secret2"}, true, []KeySeed{{1, "secret1"}, {2, "secret2"}}},
		{"begin again", RotateKeys{After: 1, Next: "secret3"}, false, []KeySeed{{1, "secret1"}, {2, "secret2"}}},
		{"finish", RotateKeys{After: 1}, true, []KeySeed{{2, "secret2"}}},
		{"a late copy of begin", RotateKeys{Next: "secret2"}, false, []KeySeed{{2, "secret2"}}},
		{"the next rotation", RotateKeys{After: 2, Next: "secret3"}, true, []KeySeed{{2, "secret2"}, {3, "secret3"}}},
		{"a late copy of finish", RotateKeys{After: 1}, false, []KeySeed{{2, "secret2"}, {3, "secret3"}}},
	} {
		var ok bool
		s, ok = takeKeyStep(t, s, c.step)
		if got := s.Seeds(KeyGenerationAt(s.KeyStep())); ok != c.accepted || !slices.Equal(got, c.trusted) || s.Seed != c.trusted[0].Seed {
			t.Fatalf("%s: accepted %t, seed %s, trusted %v", c.what, ok, s.Seed, got)
		}
	}
}

// TestFormerSeeds: they are bounded, keep the first, and outlive a forced recovery, whose data may need them.
func TestFormerSeeds(t *testing.T) {
	s := &State{Level: LevelConfig, Seed: "secret1", Members: []Member{{Inc: 1, Name: "a"}}}
	for g := 2; g <= 40; g++ {
		s, _ = takeKeyStep(t, s, RotateKeys{After: s.KeyStep(), Next: fmt.Sprint("secret", g)})
		s, _ = takeKeyStep(t, s, RotateKeys{After: s.KeyStep()})
	}
	s = s.Recover(1, "new")
	all := s.Seeds(0)
	if len(all) != maxFormerSeeds+1 || s.FirstSeed() != "secret1" || all[1] != (KeySeed{25, "secret25"}) || s.CurrentSeed() != (KeySeed{40, "secret40"}) {
		t.Errorf("seeds: %v", all)
	}
}
