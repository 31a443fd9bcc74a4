// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// A pending change of durability ends with a barrier, in either direction, and no node joins before that. If too few
// standbys stream, only a newcomer could acknowledge one. But every commit under either durability also satisfies the
// union of their sets with the lower k, so that one needs no barrier (PROTOCOL 3.3.h).
//
// A durability is a set of nodes with the number k of standbys that a commit needs. State.D is the one in force, and
// State.Pending the next. A barrier is a WAL record that has to be acknowledged under the one that is to remain.

// mergedD returns the durability that the one in force and the pending one both satisfy. ok is false if nothing is
// pending, or if one of the two waits for no standby: the change can always go that way.
func (s *State) mergedD() (d Durability, ok bool) {
	if s.Pending == nil {
		return d, false
	}
	oneNeedsNoStandby := s.Async() || s.D.K == 0 || s.Pending.K == 0
	if oneNeedsNoStandby {
		return d, false
	}
	set := slices.Concat(s.D.Set, s.Pending.Set)
	slices.Sort(set)
	return Durability{Set: slices.Compact(set), K: min(s.D.K, s.Pending.K), Mode: s.D.Mode}, true
}

func (s *State) applyMergeD(index uint64, c MergeD) (string, error) {
	d, ok := s.mergedD()
	switch {
	case !s.promotedIn(c.Epoch):
		return "", fmt.Errorf("not in epoch %d's settled phase", c.Epoch)
	case !ok:
		return "", fmt.Errorf("nothing to merge")
	}
	s.putInForce(d)
	return s.recordDurability(index, "merge_d", c.Rule, d), nil
}

// mustMerge reports whether a node waits to join behind a change that no standby can complete.
func (v *LeaderView) mustMerge() bool {
	_, canMerge := v.State.mergedD()
	if !canMerge || v.State.Level < LevelMerge {
		return false
	}
	// listed is what the primary has in synchronous_standby_names, and ShortFor for how long standbys have been
	// lacking.
	listed, _ := v.State.ListedD()
	barrierIsStuck := v.ShortFor >= ReplacedAfter && v.liveCopies(listed) <= listed.K
	if !barrierIsStuck {
		return false
	}
	return v.replacedMember() != nil || v.memberToAdd() != nil
}

// withQuorumK returns d with the k for its size.
func (d Durability) withQuorumK() Durability {
	d.K = QuorumK(len(d.Set))
	return d
}
