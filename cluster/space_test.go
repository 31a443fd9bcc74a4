// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strings"
	"testing"
	"time"
)

const mb = 1 << 20

// spaceWith is a volume of 10 GB with segments of 16 MB: its limit is 96 MB.
func spaceWith(free, ballast uint64) Space {
	return Space{Known: true, Size: 10 << 30, Free: free, Ballast: ballast, Segment: 16 * mb}
}

// TestSpace checks what a node may do, and does, with different amounts of free space (PROTOCOL 5.2.c, 5.6.a).
func TestSpace(t *testing.T) {
	for _, c := range []struct {
		name                                      string
		s                                         Space
		tight, shortageOver, may, release, create bool
	}{
		{"nothing is known", Space{}, false, false, true, false, false},
		{"enough space for everything", spaceWith(5<<30, 0), false, true, true, false, true},
		{"and it is made", spaceWith(5<<30, 128*mb), false, true, true, false, false},
		{"just enough to make it", spaceWith(512*mb, 0), false, true, true, false, true},
		{"it would leave too little", spaceWith(512*mb-1, 0), false, true, true, false, false},
		{"a shortage is not over yet", spaceWith(192*mb-1, 0), false, false, true, false, false},
		{"at the limit", spaceWith(96*mb, 128*mb), false, false, true, false, false},
		{"below it, with a ballast", spaceWith(96*mb-1, 128*mb), true, false, true, true, false},
		{"full, with a ballast", spaceWith(0, 128*mb), true, false, true, true, false},
		{"full, with half a ballast", spaceWith(0, 64*mb), true, false, false, true, false},
		{"below it, without", spaceWith(96*mb-1, 0), true, false, false, false, false},
		{"large segments", Space{Known: true, Size: 1 << 40, Free: 500 * mb, Ballast: 128 * mb, Segment: 1 << 30}, true, false, false, true, false},
	} {
		got := []bool{c.s.Tight(), c.s.ShortageOver(), c.s.MayPromote(), c.s.MustReleaseBallast(), c.s.ShouldCreateBallast()}
		for i, want := range []bool{c.tight, c.shortageOver, c.may, c.release, c.create} {
			if got[i] != want {
				t.Errorf("%s: %s is %v", c.name, []string{"Tight", "ShortageOver", "MayPromote", "MustReleaseBallast", "ShouldCreateBallast"}[i], got[i])
			}
		}
		if c.s.ShouldCreateBallast() && (Space{Known: true, Size: c.s.Size, Free: c.s.Free - BallastSize, Ballast: BallastSize, Segment: c.s.Segment}).Tight() {
			t.Errorf("%s: creating the ballast causes a shortage", c.name)
		}
	}
}

// TestReleaseBallastToFollow checks that a standby keeps its ballast if the first two segments of a new timeline fit.
func TestReleaseBallastToFollow(t *testing.T) {
	for free, want := range map[uint64]bool{0: true, 32*mb - 1: true, 32 * mb: false, 95 * mb: false} {
		if got := spaceWith(free, 128*mb).MustReleaseBallastToFollow(); got != want {
			t.Errorf("%d bytes free: %v", free, got)
		}
	}
	if spaceWith(0, 0).MustReleaseBallastToFollow() || (Space{}).MustReleaseBallastToFollow() {
		t.Error("there is no ballast to release")
	}
}

// TestNoBallast checks that a small volume has no ballast, and neither has one on another device than the WAL.
func TestNoBallast(t *testing.T) {
	apart, tiny, least := spaceWith(5<<30, 0), spaceWith(900*mb, 0), spaceWith(900*mb, 0)
	apart.Apart, tiny.Size, least.Size = true, 1<<30-1, 1<<30
	for want, s := range map[string]Space{"nothing is known": {}, "another device": apart, "less than 1 GB": tiny, "": least} {
		why := s.NoBallastReason()
		if !strings.Contains(why, want) || want == "" && why != "" {
			t.Errorf("%+v: %q, want %q", s, why, want)
		}
		if s.ShouldCreateBallast() != (want == "") {
			t.Errorf("%+v: %v", s, s.ShouldCreateBallast())
		}
	}
	if near, far := spaceWith(700*mb, 0).PollInterval(), spaceWith(5<<30, 0).PollInterval(); near >= far || far > time.Second {
		t.Errorf("polls every %s when it fills up, every %s before", near, far)
	}
}
