// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// The arithmetic of synchronous replication.
//
// A Durability is a set of n data nodes, among them the primary, and a number k. A commit is acknowledged when the
// primary and k others of the set have flushed it: synchronous_standby_names is "ANY k (...)". A group of nodes "covers"
// the set if each such commit must be on one of them.
//
// State.D is the durability in force. While State.Pending is to replace it, a commit may have been acknowledged under
// either. An epoch is the term of one primary, and an Incarnation identifies a node's volume.

// Majority is the smallest number that is more than half of n.
func Majority(n int) int { return n/2 + 1 }

// Count returns how many elements of set are also in among.
func Count(set, among []Incarnation) int {
	n := 0
	for _, i := range set {
		if slices.Contains(among, i) {
			n++
		}
	}
	return n
}

// HasMajority reports whether who contains a majority of the confirmed voter configuration and of every later one
// (PROTOCOL 4.6.b).
func (s *State) HasMajority(who []Incarnation) bool {
	if len(s.Configs) == 0 {
		return false
	}
	for _, c := range s.Configs {
		if Count(c.Voters, who) < Majority(len(c.Voters)) {
			return false
		}
	}
	return true
}

// Covers reports whether every commit that was acknowledged under d is on at least one node of who (PROTOCOL 3.2.a).
// Each such commit is on k+1 of the n nodes of Set, so any n-k of them hold it: R + W > N. Async mode needs no
// coverage.
func (d Durability) Covers(who []Incarnation) bool {
	if d.Mode == ModeAsync {
		return true
	}
	return d.coversInFull(who)
}

func (d Durability) coversInFull(who []Incarnation) bool { return Count(d.Set, who) >= len(d.Set)-d.K }

// CoveredInFull is Covered as if the mode were quorum. In async mode it tells whether transactions that set
// synchronous_commit themselves are safe (PROTOCOL 3.5.b).
func (s *State) CoveredInFull(who []Incarnation) bool {
	return s.D.coversInFull(who) && (s.Pending == nil || s.Pending.coversInFull(who))
}

// LostBytes returns how many bytes of the old primary's WAL are lost if the next epoch begins at best, up to the
// furthest end of WAL that any reporter knows of.
func LostBytes(reports []Report, best Position) uint64 {
	var end Position
	for _, r := range reports {
		if r.PrimaryEnd.LSN != 0 {
			end = maxPosition(end, r.PrimaryEnd)
		}
	}
	if end.Timeline < best.Timeline || end.LSN <= best.LSN {
		return 0
	}
	return uint64(end.LSN - best.LSN)
}

// Covered reports whether who covers both the durability in force and the pending one (PROTOCOL 3.3.a).
func (s *State) Covered(who []Incarnation) bool {
	return s.D.Covers(who) && (s.Pending == nil || s.Pending.Covers(who))
}

// Decisive reports whether the WAL of who together contains every acknowledged commit. It does if who covers, or
// includes the current primary: that was elected with all earlier commits, and flushed each of its own before
// acknowledging it (PROTOCOL 5.3.b).
func (s *State) Decisive(who []Incarnation) bool {
	return s.Covered(who) || (s.Primary() != 0 && slices.Contains(who, s.Primary()))
}

// Async reports whether the primary may acknowledge commits alone (PROTOCOL 3.5.c). A change to async mode has this
// effect as soon as it begins; a change back only when it is settled.
func (s *State) Async() bool {
	return s.D.Mode == ModeAsync || (s.Pending != nil && s.Pending.Mode == ModeAsync)
}

// InSets reports whether inc is in the durability set, the one in force or the pending one. Only such a node may win an
// election.
func (s *State) InSets(inc Incarnation) bool {
	return slices.Contains(s.D.Set, inc) || (s.Pending != nil && slices.Contains(s.Pending.Set, inc))
}

// QuorumK is how many acknowledgements a commit needs in quorum mode when the Set has n nodes: with the primary's own
// copy it is on a majority.
func QuorumK(n int) int { return n / 2 }

// With returns d with one more member in its Set, and the K for that size.
func (d Durability) With(inc Incarnation) Durability {
	set := append(slices.Clone(d.Set), inc)
	slices.Sort(set)
	return Durability{Set: set, K: QuorumK(len(set)), Mode: d.Mode}
}

// Without returns d with one member less in its Set, and the K for that size.
func (d Durability) Without(inc Incarnation) Durability {
	set := slices.DeleteFunc(slices.Clone(d.Set), func(i Incarnation) bool { return i == inc })
	return Durability{Set: set, K: QuorumK(len(set)), Mode: d.Mode}
}

// syncNodeBytes bounds the node's part of a sync name. Postgres truncates application_name to 63 bytes, of which the
// incarnation takes 16, the epoch up to 20, and the separators 3.
const syncNodeBytes = 24

// SyncName is the application_name under which a member acknowledges commits of one epoch. A connection that is left
// from another epoch, or from an earlier volume of that node, thus never counts (PROTOCOL 3.1.b).
func SyncName(node NodeName, inc Incarnation, e Epoch) string {
	n := string(node)
	if len(n) > syncNodeBytes {
		n = n[:syncNodeBytes]
	}
	return fmt.Sprintf("%s.%s.e%d", n, inc, e)
}

// ClonePrefix begins the application_name of clones, learners and catch-ups. No primary lists such a name in
// synchronous_standby_names, so they never acknowledge a commit (PROTOCOL 3.1.d).
const ClonePrefix = "pgquorum-unlisted."

// SyncNames returns the entries of the current primary's synchronous_standby_names under d.
func (s *State) SyncNames(d Durability) []string {
	e := s.Epoch()
	names := make([]string, 0, len(d.Set))
	for _, inc := range d.Set {
		if inc != e.Primary {
			names = append(names, SyncName(s.NameOf(inc), inc, e.Epoch))
		}
	}
	return names
}
