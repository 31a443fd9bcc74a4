// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"slices"
)

// Whose WAL belongs to the cluster's history?
//
// Each epoch writes on a timeline of its own, which branches off an earlier one at the elected position. The path from
// the first timeline to the current one is the "lineage". WAL beside that path was never acknowledged, or its loss was
// accepted. A node that has some has diverged, and must be rewound or cloned before it follows the primary.
//
// The lineage comes from the replicated list of epochs, and not from history files, which any node's Postgres may write.
// State.Base has the ancestors that are older than that list.

// Lineage is the ancestry of the current epoch's timeline, oldest first, by the replicated list of epochs
// (PROTOCOL 1.6). It does not contain that timeline itself.
func (s *State) Lineage() History {
	return s.lineageAt(len(s.Epochs) - 1)
}

// lineageAt is the lineage of the i-th epoch in the list. It walks from that epoch to its parent, and so on.
func (s *State) lineageAt(i int) History {
	if i < 0 {
		return nil
	}
	var newestFirst History
	for {
		e := s.Epochs[i]
		parent := e.Elected.Timeline // zero for the first epoch
		if parent != 0 {
			newestFirst = append(newestFirst, HistoryEntry{Timeline: parent, Switch: e.Elected.LSN})
		}
		// A root epoch begins with upgraded or restored data, and continues no earlier epoch of the list.
		if parent == 0 || e.Root {
			newestFirst = append(newestFirst, reversed(s.Base)...)
			break
		}
		i = s.epochOfTimeline(parent, i)
		if i < 0 { // the parent's epoch is not in the list any more: its ancestors are in Base
			newestFirst = append(newestFirst, reversed(olderThan(s.Base, parent))...)
			break
		}
	}
	slices.Reverse(newestFirst)
	return newestFirst
}

// olderThan returns the entries of the timelines below t.
func olderThan(h History, t Timeline) (older History) {
	for _, entry := range h {
		if entry.Timeline < t {
			older = append(older, entry)
		}
	}
	return older
}

func reversed(h History) History {
	r := slices.Clone(h)
	slices.Reverse(r)
	return r
}

// epochOfTimeline finds the epoch of a timeline among those before an index; -1: there is none.
func (s *State) epochOfTimeline(t Timeline, before int) int {
	for i := before - 1; i >= 0; i-- {
		if s.Epochs[i].Timeline == t {
			return i
		}
	}
	return -1
}

// Fit is how a node's WAL relates to the timeline history of its upstream.
type Fit uint8

// The results of an attach check.
const (
	FitPrefix   Fit = iota // the WAL is a prefix of the history: the node may follow
	FitDiverged            // the WAL has records that the history does not have
	FitAhead               // the WAL is on the upstream's timeline and goes beyond its end: the upstream has lost WAL (5.5.d)
)

func (f Fit) String() string { return [...]string{"prefix", "diverged", "ahead"}[f] }

// CheckAttach compares the position that a node claims with the history of its upstream (PROTOCOL 5.5.c). That history
// is the lineage, then the timeline tl up to end. Before the promotion, nothing of the new timeline exists yet: tl is
// its number and end is the LSN at which the primary was elected.
//
// For a diverged node it also returns an LSN by which the histories have certainly diverged. It is never too low,
// because a rewound node must get back everything before it (PROTOCOL 8.4).
func CheckAttach(lineage History, tl Timeline, end LSN, claim Position) (Fit, LSN) {
	if claim.Timeline == tl {
		if claim.LSN > end {
			return FitAhead, end
		}
		return FitPrefix, 0
	}
	if claim.Timeline > tl {
		return FitDiverged, min(end, claim.LSN)
	}
	fork := LSN(0)
	for _, h := range lineage {
		if h.Timeline == claim.Timeline {
			if claim.LSN > h.Switch {
				return FitDiverged, h.Switch
			}
			return FitPrefix, 0
		}
		if h.Timeline < claim.Timeline { // the lineage does not say where the claimed timeline began: not after this
			fork = h.Switch
		}
	}
	return FitDiverged, fork
}

// FitsState compares a claimed position with the current epoch, as far as the replicated state knows its history. That
// is enough to choose between following and rejoining. end is how far the upstream has flushed; zero: not known.
func (s *State) FitsState(claim Position, end LSN) (Fit, LSN) {
	e := s.Epoch()
	if e.Elected.Timeline == 0 || e.Promoted {
		if end == 0 {
			end = ^LSN(0) // no claim is beyond this
		}
		return CheckAttach(s.Lineage(), e.Timeline, end, claim)
	}
	return CheckAttach(s.Lineage(), e.Timeline, e.Elected.LSN, claim)
}

// NeverReaches reports whether a data directory needs WAL up to a position that is not in the cluster's history. That
// happens if the source of a rewind is lost just after it. Postgres would refuse to follow the next primary (PROTOCOL
// 8.3.e).
func (s *State) NeverReaches(system SystemID, needs Position) bool {
	fit, _ := s.FitsState(needs, 0)
	return s.System == system && needs.Timeline < s.Epoch().Timeline && fit == FitDiverged
}

// FirstEpochWithout returns the first epoch that lacks the WAL of a diverged node, given where that WAL ends. lossy
// reports whether it may contain acknowledged commits, because an election since then may have lost some
// (PROTOCOL 5.9.d).
func (s *State) FirstEpochWithout(end Position) (first Epoch, lossy bool) {
	for _, e := range slices.Backward(s.Epochs) {
		if e.Timeline > end.Timeline {
			first = e.Epoch
			lossy = lossy || e.Lossy
		}
	}
	return first, lossy
}

// compactEpochs keeps the list of epochs bounded. The ancestors that it drops from the list stay in Base.
func (s *State) compactEpochs() {
	for len(s.Epochs) > epochsMax {
		remaining := s.Epochs[1:]
		// After an upgrade or a restore, Base belongs to the epoch that began with that data, and not to the oldest.
		baseIsOfRoot := slices.ContainsFunc(remaining, func(e EpochRecord) bool { return e.Root })
		if !baseIsOfRoot {
			s.Base = olderThan(s.Lineage(), remaining[0].Timeline)
		}
		s.Epochs = slices.Delete(s.Epochs, 0, 1)
	}
}

// FitsTimeline compares a claimed position with the history of a node whose WAL ends at pos, on the timeline of any
// epoch. Such a node is the donor of a catch-up (PROTOCOL 5.4.c).
func (s *State) FitsTimeline(pos, claim Position) (Fit, LSN) {
	i := s.epochOfTimeline(pos.Timeline, len(s.Epochs))
	if i < 0 {
		return FitDiverged, 0
	}
	return CheckAttach(s.lineageAt(i), pos.Timeline, pos.LSN, claim)
}

// TimelineAt is the timeline that the byte before lsn is on in the current lineage. Before the first epoch it is own.
func (s *State) TimelineAt(lsn LSN, own Timeline) Timeline {
	t := cmp.Or(s.Epoch().Timeline, own)
	// The search goes backward. After point-in-time recovery to before a failover, an older timeline may seem to end later.
	for _, h := range slices.Backward(s.Lineage()) {
		if lsn > h.Switch {
			break
		}
		t = h.Timeline
	}
	return t
}

// nextTimeline is the timeline of the next epoch. It is above every timeline that was assigned or seen, and never the
// number after an assigned one: Postgres takes that number when it is promoted manually (PROTOCOL 5.5.a, 5.5.h).
func (s *State) nextTimeline(high Timeline) Timeline {
	next := high + 1
	if !sameParity(next, s.Epoch().Timeline) {
		next++
	}
	return next
}

// sameParity reports whether two numbers are both odd or both even.
func sameParity(a, b Timeline) bool { return a%2 == b%2 }

// BranchedEarly reports whether the history of a node's timeline t branches off before the elected position, and
// returns that position. Such a promotion has dropped commits (PROTOCOL 5.6.h).
func (s *State) BranchedEarly(t Timeline, h History) (Position, bool) {
	i := s.epochOfTimeline(t, len(s.Epochs))
	if i < 0 || s.Epochs[i].Promoted || len(h) == 0 {
		return Position{}, false
	}
	from, elected := h[len(h)-1], s.Epochs[i].Elected
	return elected, Position{Timeline: from.Timeline, LSN: from.Switch}.Compare(elected) < 0
}

// Assigned reports whether t may be the timeline of an epoch, perhaps of one that this node has not heard of yet. The
// assigned numbers are all odd or all even. Only the ancestors of adopted data may have others. WAL on a timeline that
// was not assigned is foreign (PROTOCOL 5.5.h).
func (s *State) Assigned(t Timeline) bool {
	nothingToCompare := t == 0 || len(s.Epochs) == 0
	if nothingToCompare || sameParity(t, s.Epoch().Timeline) {
		return true
	}
	isAncestor := slices.ContainsFunc(s.Base, func(h HistoryEntry) bool { return h.Timeline == t })
	return isAncestor || s.epochOfTimeline(t, len(s.Epochs)) >= 0
}
