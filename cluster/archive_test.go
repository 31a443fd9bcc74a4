// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"testing"
)

// TestClaims: the token that is in the backups stays known, however many are committed and never written, and whatever
// is claimed elsewhere. Nothing counts before its level, or from a past epoch (PROTOCOL 19.12).
func TestClaims(t *testing.T) {
	s := baseState()
	claim := func(target, token, stored string) Command {
		return Command{ClaimArchive: &ClaimArchive{Epoch: 2, Target: target, Token: token, Stored: stored}}
	}
	s, _ = Apply(s, 100, claim("old prefix", "left", ""))
	s, _ = Apply(s, 100, claim("t", "stored", ""))
	for i := range 2 * claimsMax {
		s, _ = Apply(s, 100, claim("t", fmt.Sprint(i), "stored"))
	}
	if !s.HasClaim("stored") || !s.HasClaim("left") || !s.HasClaim(fmt.Sprint(2*claimsMax-claimsPerTarget)) || len(s.Claims) != claimsPerTarget+2 {
		t.Errorf("%v", s.Claims)
	}
	for i := range 2 * claimsMax {
		s, _ = Apply(s, 100, claim(fmt.Sprint("t", i), fmt.Sprint("x", i), ""))
	}
	if len(s.Claims) != claimsMax {
		t.Errorf("%d claims are kept", len(s.Claims))
	}

	move := Command{MoveArchive: &MoveArchive{Epoch: 2, To: "a"}}
	moved, _ := Apply(s, 100, move)
	if moved.ArchiveFolder != "a" {
		t.Errorf("the folder is %q", moved.ArchiveFolder)
	}
	old, past := s.Clone(), claim("t", "new", "")
	old.Level, past.ClaimArchive.Epoch = LevelClaims-1, 1
	for name, c := range map[string]struct {
		s *State
		c Command
	}{
		"a claim before its level": {old, claim("t", "new", "")},
		"a move before its level":  {old, move},
		"a past epoch":             {s, past},
		"a move that is late":      {moved, Command{MoveArchive: &MoveArchive{Epoch: 2, To: "b"}}},
	} {
		if n, ev := Apply(c.s, 101, c.c); n != c.s {
			t.Errorf("%s: %v", name, ev)
		}
	}
}
