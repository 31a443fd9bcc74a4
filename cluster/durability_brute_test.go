// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"testing"
	"time"
)

// This is a second implementation for up to five nodes, as simple as possible: it answers every question by enumerating
// every subset. It shares no arithmetic with durability.go, not even a division.

const bruteNodes = 5

// forEachSubset calls f with every subset of the first n nodes.
func forEachSubset(n int, f func(set []Incarnation)) {
	for m := range uint(1) << n {
		f(members(m << 1))
	}
}

// bruteMajority reports whether who contains more than half of the voters. It pairs each voter in who with one that is
// not.
func bruteMajority(voters, who []Incarnation) bool {
	surplus := 0
	for _, v := range voters {
		if slices.Contains(who, v) {
			surplus++
		} else {
			surplus--
		}
	}
	return surplus > 0
}

// bruteAcked reports whether primary p may have acknowledged a commit that is on disk on the nodes of held only.
func bruteAcked(d Durability, p Incarnation, held []Incarnation) bool {
	if !slices.Contains(d.Set, p) || !slices.Contains(held, p) {
		return false
	}
	if d.Mode == ModeAsync {
		return true
	}
	left := d.K
	for _, i := range d.Set {
		if i != p && slices.Contains(held, i) {
			left--
		}
	}
	return left <= 0
}

// bruteCovers reports whether one of who has every acknowledged commit, whichever node was primary.
func bruteCovers(d Durability, who []Incarnation) bool {
	if d.Mode == ModeAsync {
		return true
	}
	covers := true
	for _, p := range d.Set {
		forEachSubset(bruteNodes+1, func(held []Incarnation) {
			if bruteAcked(d, p, held) && !slices.ContainsFunc(held, func(i Incarnation) bool { return slices.Contains(who, i) }) {
				covers = false
			}
		})
	}
	return covers
}

// forEachDurability calls f with every durability of up to n nodes that a change may bring.
func forEachDurability(n int, f func(Durability)) {
	forEachSubset(n, func(set []Incarnation) {
		for k := range len(set) {
			f(Durability{Set: set, K: k, Mode: ModeQuorum})
			f(Durability{Set: set, K: k, Mode: ModeAsync})
		}
	})
}

func TestBruteCoverage(t *testing.T) {
	forEachDurability(bruteNodes, func(d Durability) {
		forEachSubset(bruteNodes+1, func(who []Incarnation) {
			if got, want := d.Covers(who), bruteCovers(d, who); got != want {
				t.Fatalf("%+v by %v: covers %t, by enumeration %t", d, who, got, want)
			}
		})
	})
}

// TestBruteCovered tries every pair of a durability and a pending one, also those between which no change is allowed.
func TestBruteCovered(t *testing.T) {
	const n = 4 // with 5 nodes there would be 25 million questions
	covers := map[string]bool{}
	key := func(d Durability, who []Incarnation) string {
		return letters(d.Set) + string(d.Mode) + string(rune('0'+d.K)) + letters(who)
	}
	forEachDurability(n, func(d Durability) {
		forEachSubset(n, func(who []Incarnation) { covers[key(d, who)] = bruteCovers(d, who) })
	})
	forEachDurability(n, func(d Durability) {
		s := &State{D: d}
		forEachSubset(n, func(who []Incarnation) {
			if s.Covered(who) != covers[key(d, who)] {
				t.Fatalf("%+v by %v", d, who)
			}
		})
		forEachDurability(n, func(p Durability) {
			s := &State{D: d, Pending: &p}
			forEachSubset(n, func(who []Incarnation) {
				if s.Covered(who) != (covers[key(d, who)] && covers[key(p, who)]) {
					t.Fatalf("%+v, pending %+v, by %v: covered %t", d, p, who, s.Covered(who))
				}
			})
			if s.Async() != (d.Mode == ModeAsync || p.Mode == ModeAsync) {
				t.Fatalf("%+v, pending %+v: async %t", d, p, s.Async())
			}
		})
	})
}

// TestBruteMajority tries every set of reporters with every configuration, and with every two of them (4.6.b).
func TestBruteMajority(t *testing.T) {
	forEachSubset(bruteNodes, func(a []Incarnation) {
		forEachSubset(bruteNodes, func(who []Incarnation) {
			s := &State{Configs: []VoterConfig{{Index: 1, Voters: a}}}
			if s.HasMajority(who) != bruteMajority(a, who) {
				t.Fatalf("%v of %v: majority %t", who, a, s.HasMajority(who))
			}
			forEachSubset(bruteNodes, func(b []Incarnation) {
				s := &State{Configs: []VoterConfig{{Index: 1, Voters: a}, {Index: 2, Voters: b}}}
				if s.HasMajority(who) != (bruteMajority(a, who) && bruteMajority(b, who)) {
					t.Fatalf("%v of %v and %v: majority %t", who, a, b, s.HasMajority(who))
				}
			})
		})
	})
	for n := 1; n <= 9; n++ {
		voters := members((1<<n - 1) << 1)
		smallest := 0
		for smallest = range n + 1 {
			if bruteMajority(voters, voters[:smallest]) {
				break
			}
		}
		if Majority(n) != smallest {
			t.Errorf("majority of %d is %d, not %d", n, smallest, Majority(n))
		}
	}
}

// TestBruteK checks that QuorumK is the smallest count with which every acknowledged commit is on a majority of the set
// (3.1.a). Any majority covers the set then.
func TestBruteK(t *testing.T) {
	for n := 1; n <= bruteNodes; n++ {
		set := members((1<<n - 1) << 1)
		onMajority := func(k int) bool {
			ok := true
			forEachSubset(n, func(held []Incarnation) {
				for _, p := range set {
					ok = ok && (!bruteAcked(Durability{Set: set, K: k}, p, held) || bruteMajority(set, held))
				}
			})
			return ok
		}
		k := 0
		for !onMajority(k) {
			k++
		}
		if QuorumK(n) != k {
			t.Errorf("k of %d nodes is %d, not %d", n, QuorumK(n), k)
		}
		forEachSubset(n, func(who []Incarnation) {
			if bruteMajority(set, who) && !bruteCovers(Durability{Set: set, K: k, Mode: ModeQuorum}, who) {
				t.Errorf("%d nodes: the majority %v does not cover", n, who)
			}
		})
	}
}

// TestBruteLease checks that a lease ends at the latest moment to which some majority of voters has granted it.
func TestBruteLease(t *testing.T) {
	forEachSubset(bruteNodes, func(voters []Incarnation) {
		for code := range 243 { // each voter: no grant, an early one, a late one
			var l Lease
			l.Reset(1, 1)
			ends := map[Incarnation]time.Duration{}
			for i, n := Incarnation(1), code; i <= bruteNodes; i, n = i+1, n/3 {
				if at := time.Duration(n%3) * time.Duration(i); at > 0 {
					l.Granted(i, Grant{Epoch: 1, Config: 1, T0: int64(at), LeaseMS: 2000})
					ends[i] = at + 2*time.Second
				}
			}
			var want time.Duration
			forEachSubset(bruteNodes, func(m []Incarnation) {
				if !bruteMajority(voters, m) {
					return
				}
				first := time.Duration(1 << 62)
				for _, i := range m {
					if slices.Contains(voters, i) {
						first = min(first, ends[i])
					}
				}
				want = max(want, first)
			})
			if len(voters) > 0 && l.Ends(voters) != want {
				t.Fatalf("voters %v, grants %v: ends %s, by enumeration %s", voters, ends, l.Ends(voters), want)
			}
		}
	})
}

// TestBruteSynchronizedSlots: logical consumers see what the primary and the awaited standbys have on disk. Whoever may
// elect the next primary has it too, whichever standbys stream and however far (PROTOCOL 12.8).
func TestBruteSynchronizedSlots(t *testing.T) {
	inc := func(slot string) Incarnation {
		for i := range Incarnation(bruteNodes + 1) {
			if slot == SlotName(i) {
				return i
			}
		}
		return 0
	}
	chosen := 0
	forEachDurability(bruteNodes, func(d Durability) {
		if d.Mode != ModeQuorum || d.K == 0 {
			return
		}
		for _, p := range d.Set {
			forEachSubset(bruteNodes, func(up []Incarnation) {
				var streaming []Follower
				for _, i := range up {
					if i != p && slices.Contains(d.Set, i) {
						streaming = append(streaming, Follower{Inc: i, Flush: LSN(i)})
					}
				}
				names := SynchronizedSlots(d.K, streaming, nil)
				if len(names) == 0 {
					if len(streaming) >= d.K {
						t.Fatalf("%+v of %d: consumers wait although %v stream", d, p, streaming)
					}
					return // they see nothing
				}
				chosen++
				seen := []Incarnation{p}
				for _, n := range names {
					seen = append(seen, inc(n))
				}
				forEachSubset(bruteNodes, func(who []Incarnation) {
					if d.Covers(who) && !slices.ContainsFunc(who, func(i Incarnation) bool { return slices.Contains(seen, i) }) {
						t.Fatalf("%+v: %v may elect, and what consumers of %d have seen is on %v", d, who, p, seen)
					}
				})
			})
		}
	})
	if chosen == 0 {
		t.Fatal("nothing was checked")
	}
}
