// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

// walBytes is a node's WAL, written out: for each byte the timeline on which it was written. An end of WAL at LSN n is
// a length of n.
type walBytes []Timeline

func (h walBytes) end() Position { return Position{h[len(h)-1], LSN(len(h))} }

func (h walBytes) prefixOf(o walBytes) bool { return h.common(o) == len(h) }

// common is how many bytes both have in common.
func (h walBytes) common(o walBytes) int {
	n := 0
	for n < len(h) && n < len(o) && h[n] == o[n] {
		n++
	}
	return n
}

func (h walBytes) grow(tl Timeline, n int) walBytes {
	g := append(walBytes(nil), h...)
	for range n {
		g = append(g, tl)
	}
	return g
}

// appendEpoch elects and promotes a primary in the replicated state.
func appendEpoch(t testing.TB, s *State, at Position) {
	e := s.Epoch()
	s.Epochs = append(s.Epochs, EpochRecord{Epoch: e.Epoch + 1, Primary: 1, Timeline: s.HighestTL + 1, Elected: at, Promoted: true})
	s.HighestTL++
	s.compactEpochs()
	if len(s.Epochs) > epochsMax {
		t.Fatalf("%d epochs kept", len(s.Epochs))
	}
}

// TestCheckAttachAgainstBytes compares CheckAttach with a comparison byte by byte. It makes random histories in which
// each epoch begins at any point of an earlier one, also of one that is void by then (5.5.e).
func TestCheckAttachAgainstBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		first := Timeline(rapid.IntRange(1, 3).Draw(t, "first"))
		s := &State{HighestTL: first, Epochs: []EpochRecord{{Epoch: 1, Primary: 1, Timeline: first, Promoted: true}}}
		wals := []walBytes{walBytes(nil).grow(first, rapid.IntRange(1, 5).Draw(t, "bytes"))}
		for range rapid.IntRange(0, 7).Draw(t, "reigns") {
			w := rapid.SampledFrom(wals).Draw(t, "winner")
			w = w[:rapid.IntRange(1, len(w)).Draw(t, "held")]
			appendEpoch(nil, s, w.end())
			wals = append(wals, w.grow(s.HighestTL, rapid.IntRange(1, 5).Draw(t, "bytes")))
		}
		up := wals[len(wals)-1]
		for _, w := range wals {
			for n := 1; n <= len(w); n++ {
				checkClaim(t, s, up, w[:n])
			}
		}
		beyond := up.grow(up.end().Timeline, 2)
		if fit, fork := s.FitsState(beyond.end(), up.end().LSN); fit != FitAhead || fork != up.end().LSN {
			t.Fatalf("%v against %v: %s %s", beyond, up, fit, fork)
		}
		foreign := up.grow(s.HighestTL+1, 2) // somebody called pg_promote()
		checkClaim(t, s, up, foreign)
	})
}

func checkClaim(t *rapid.T, s *State, up, w walBytes) {
	fit, fork := s.FitsState(w.end(), up.end().LSN)
	what := fmt.Sprintf("claim %v against %v: %s, fork %d", w, up, fit, fork)
	if (fit == FitPrefix) != w.prefixOf(up) {
		t.Fatal(what)
	}
	if fit == FitDiverged && int(fork) < w.common(up) { // 8.4: the floor must not be below what both have
		t.Fatalf("%s, but %d bytes are shared", what, w.common(up))
	}
	donor := s.Epoch().Timeline
	if got, _ := s.FitsTimeline(Position{donor, up.end().LSN}, w.end()); got != fit {
		t.Fatalf("%s, as donor %s", what, got)
	}
}

// TestFoldedLineage checks that Base still has the ancestors that were dropped from the list of epochs.
func TestFoldedLineage(t *testing.T) {
	s := baseState()
	full := baseState()
	for i := range 3 * epochsMax {
		at := Position{s.HighestTL, LSN(0x2000 + 0x100*i)}
		if i%7 == 3 && i > 3 { // nobody has the WAL of the last epoch: it is void
			at = Position{s.Epoch().Elected.Timeline, s.Epoch().Elected.LSN + 1}
		}
		appendEpoch(t, s, at)
		full.Epochs = append(full.Epochs, s.Epoch())
	}
	got, want := s.Lineage(), full.Lineage()
	if fmt.Sprint(got) != fmt.Sprint(want) || len(want) < epochsMax {
		t.Fatalf("folded: %d entries, full: %d\n%v\n%v", len(got), len(want), got, want)
	}
}

func TestLineageOfNothing(t *testing.T) {
	s := &State{}
	if h := s.Lineage(); h != nil {
		t.Errorf("lineage before the first epoch: %v", h)
	}
	if fit, _ := s.FitsTimeline(Position{9, 1}, Position{1, 1}); fit != FitDiverged {
		t.Errorf("unknown donor timeline: %s", fit)
	}
	if tl := s.TimelineAt(5, 3); tl != 3 {
		t.Errorf("timeline at 5: %d", tl)
	}
	b := baseState()
	b.Base = History{{Timeline: 0, Switch: 1}}
	for lsn, want := range map[LSN]Timeline{0x1000: 1, 0x1001: 2} {
		if tl := b.TimelineAt(lsn, 9); tl != want {
			t.Errorf("timeline at %s: %d, want %d", lsn, tl, want)
		}
	}
	b.Base = nil
	b.Epochs[1].Promoted = false // in recovery nothing of the new timeline exists (5.5.c)
	if fit, _ := b.FitsState(Position{2, 0x1001}, 0); fit != FitAhead {
		t.Errorf("beyond the elected position: %s", fit)
	}
}

// TestAssignedTimelines checks that the next timeline is above all that were seen, and is none that Postgres takes when
// somebody promotes it manually (PROTOCOL 5.5.a, 5.5.h).
func TestAssignedTimelines(t *testing.T) {
	for _, first := range []Timeline{1, 2, 7} {
		s := &State{Base: History{{Timeline: 5, Switch: 0x10}}, Epochs: []EpochRecord{{Epoch: 1, Timeline: first}}}
		for i := range 50 {
			last := s.Epoch().Timeline
			high := last + Timeline(i%4) // foreign ones were seen
			next := s.nextTimeline(high)
			if next <= high || !s.Assigned(next) || s.Assigned(next+1) && next+1 != 5 {
				t.Fatalf("after %d, with %d seen: %d, which is assigned: %v, and so is the one after: %v", last, high, next, s.Assigned(next), s.Assigned(next+1))
			}
			s.Epochs = append(s.Epochs, EpochRecord{Epoch: Epoch(i + 2), Timeline: next, Elected: Position{last, 1}})
			s.compactEpochs()
		}
		if !s.Assigned(5) || !s.Assigned(first) || !s.Assigned(0) || s.Assigned(first+1) && first+1 != 5 {
			t.Errorf("founded on %d: ancestors and epochs are assigned, the rest is not", first)
		}
	}
	if !(&State{}).Assigned(4) {
		t.Error("before the first epoch nothing is foreign")
	}
	if next := (&State{Epochs: []EpochRecord{{Timeline: 1}}}).nextTimeline(^Timeline(0)); next > ^Timeline(0)-1 {
		t.Errorf("numbers are used up, and the next is %d", next)
	}
}

// TestFirstEpochWithout: the WAL of a node that comes back was left behind by the first epoch after its timeline. Any
// election since may have lost what was acknowledged in it.
func TestFirstEpochWithout(t *testing.T) {
	s := &State{Epochs: []EpochRecord{{Epoch: 1, Timeline: 1}, {Epoch: 2, Timeline: 3}, {Epoch: 3, Timeline: 5}, {Epoch: 4, Timeline: 7, Lossy: true}, {Epoch: 5, Timeline: 9}}}
	for end, want := range map[Timeline]struct {
		first Epoch
		lossy bool
	}{1: {2, true}, 4: {3, true}, 5: {4, true}, 7: {5, false}, 9: {0, false}} {
		if first, lossy := s.FirstEpochWithout(Position{Timeline: end}); first != want.first || lossy != want.lossy {
			t.Errorf("timeline %d: epoch %d, lossy %t", end, first, lossy)
		}
	}
}

// TestTimelineAfterARestore: after point-in-time recovery to before a failover, the switch points in the timeline
// history go backwards.
func TestTimelineAfterARestore(t *testing.T) {
	s := &State{Base: History{{Timeline: 1, Switch: 900}, {Timeline: 3, Switch: 100}}, Epochs: []EpochRecord{{Epoch: 1, Timeline: 4}}}
	if before, after := s.TimelineAt(50, 0), s.TimelineAt(500, 0); before != 1 || after != 4 {
		t.Errorf("timelines %d and %d", before, after)
	}
}

// TestSourceLostAfterARewind: the data was rewound to timeline 3, which the next primary has left at 500.
func TestSourceLostAfterARewind(t *testing.T) {
	st := &State{Epochs: []EpochRecord{
		{Epoch: 1, Timeline: 3, Promoted: true},
		{Epoch: 2, Timeline: 5, Promoted: true, Elected: Position{Timeline: 3, LSN: 500}, Switch: 500},
	}}
	for needs, never := range map[Position]bool{{Timeline: 3, LSN: 500}: false, {Timeline: 3, LSN: 600}: true, {Timeline: 5, LSN: 600}: false} {
		if got := st.NeverReaches(0, needs); got != never {
			t.Errorf("data that need %s: %t", needs, got)
		}
	}
}
