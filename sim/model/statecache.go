// SPDX-License-Identifier: Apache-2.0

package model

import (
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stateCache numbers each replicated state and memoises the results of the product's functions on it. Every state in it
// comes from cluster.Genesis, cluster.Apply or cluster.ApplyConf, or from a mutant's change of their result.
type stateCache struct {
	states  []cachedState
	numbers map[string]uint16
	applied map[applyKey]uint16
	elected map[electKey][]outcome
	granted map[[2]uint64]bool
	fits    map[[2]uint64]cluster.Fit
	calls   int // calls of the product, that is, cache misses
}

// cachedState is a replicated state with the derived values that actions need often.
type cachedState struct {
	state       *cluster.State
	phase       cluster.Phase
	epoch       uint8
	timeline    cluster.Timeline
	elected     cluster.Position
	primary     id
	election    uint8 // the epoch of the open election
	members     set
	voters      set
	quarantined set // members that are quarantined
	config      uint64
	confirmed   bool // the voters are confirmed
	set         set
	k           uint8
	list        set                       // the standbys that the primary must list
	listK       uint8                     // how many of them must acknowledge
	target      cluster.Durability        // ListedD
	pending     bool                      // a change of durability is pending
	reverting   bool                      // it is being reverted
	boots       [maxNodes * maxGens]uint8 // the registered boot of each incarnation
	hashes      []uint64                  // the hash of the state under each renaming
}

// applyKey identifies a command together with the state that it is applied to.
type applyKey struct {
	from uint16
	kind uint8
	a, b uint8
}

func newStateCache() *stateCache {
	return &stateCache{
		numbers: map[string]uint16{}, applied: map[applyKey]uint16{}, elected: map[electKey][]outcome{},
		granted: map[[2]uint64]bool{}, fits: map[[2]uint64]cluster.Fit{},
	}
}

// intern returns the number of a state, adding it if it is new. It drops the history, which decides nothing.
func (b *stateCache) intern(s *cluster.State) uint16 {
	s.History = nil
	key := string(s.Encode())
	if n, ok := b.numbers[key]; ok {
		return n
	}
	n := uint16(len(b.states))
	if int(n) != len(b.states) {
		panic("model: more than 65536 replicated states: lower the bounds")
	}
	e := s.Epoch()
	p := cachedState{
		state: s, phase: s.Phase, epoch: uint8(e.Epoch), timeline: e.Timeline, elected: e.Elected, primary: idOf(e.Primary),
		voters: setOf(s.Voters()), config: s.Configs[len(s.Configs)-1].Index, confirmed: s.VotersConfirmed(),
		set: setOf(s.D.Set), k: uint8(s.D.K), reverting: s.Reverting,
	}
	if s.Phase == cluster.PhaseElecting {
		p.election = uint8(s.Election.Epoch)
	}
	for _, m := range s.Members {
		p.members |= idOf(m.Inc).set()
		p.boots[idOf(m.Inc)] = uint8(m.Boot.ID)
		if m.Quarantined {
			p.quarantined |= idOf(m.Inc).set()
		}
	}
	p.target, p.pending = s.ListedD()
	p.list, p.listK = setOf(p.target.Set)&^p.primary.set(), uint8(p.target.K)
	b.states = append(b.states, p)
	b.numbers[key] = n
	return n
}

// refused is the answer when a command's guard fails.
const refused = ^uint16(0)

// apply carries out a command and returns the number of the new state.
func (b *stateCache) apply(from uint16, k applyKey, c cluster.Command, index uint64) uint16 {
	k.from = from
	if n, ok := b.applied[k]; ok {
		return n
	}
	n := b.applyNow(b.states[from].state, c, index)
	b.applied[k] = n
	return n
}

func (b *stateCache) applyNow(s *cluster.State, c cluster.Command, index uint64) uint16 {
	b.calls++
	t, events := cluster.Apply(s, index, c)
	if events[0].Kind == "rejected" {
		return refused
	}
	return b.intern(t.Clone())
}

func (b *stateCache) applyConf(from uint16, k applyKey, c cluster.MemberChange, index uint64) uint16 {
	k.from = from
	if n, ok := b.applied[k]; ok {
		return n
	}
	b.calls++
	n := refused
	if t, _, ok := cluster.ApplyConf(b.states[from].state, index, c); ok {
		n = b.intern(t.Clone())
	}
	b.applied[k] = n
	return n
}

// lease asks the product whether these grants are a lease under those voters. None of the grants has ended: the end of a
// grant is an action of its own.
func (b *stateCache) lease(voters, grants set) bool {
	key := [2]uint64{uint64(voters), uint64(grants)}
	v, ok := b.granted[key]
	if !ok {
		var l cluster.Lease
		var of []cluster.Incarnation
		l.Reset(1, 1)
		grants.each(func(i id) { l.Granted(i.inc(), cluster.Grant{Epoch: 1, Config: 1, T0: 1, LeaseMS: leaseMS}) })
		voters.each(func(i id) { of = append(of, i.inc()) })
		v = l.Valid(of, 2)
		b.granted[key] = v
	}
	return v
}

const leaseMS = 2000

// attach asks the product whether a claimed position fits an upstream (5.5.c). end is the end of the upstream's WAL, or zero
// if the upstream is still in recovery.
func (b *stateCache) attach(n uint16, claim cluster.Position, end uint8) cluster.Fit {
	key := [2]uint64{uint64(n)<<8 | uint64(end), uint64(claim.Timeline)<<32 | uint64(claim.LSN)}
	f, ok := b.fits[key]
	if !ok {
		p := &b.states[n]
		e := cluster.LSN(end)
		if end == 0 {
			e = p.elected.LSN
		}
		f, _ = cluster.CheckAttach(p.state.Lineage(), p.timeline, e, claim)
		b.fits[key] = f
	}
	return f
}

// rolledBackBit marks the boots of a volume that was rolled back. They have the same numbers as earlier boots, and
// other random ids.
const rolledBackBit = 0x80

// bootOf is a boot in the product's type.
func bootOf(n uint8) cluster.Boot {
	return cluster.Boot{Number: uint64(n &^ rolledBackBit), ID: uint64(n)}
}

func nodeName(i id) cluster.NodeName { return cluster.NodeName(string(rune('A' + i.slot()))) }

func (i id) String() string {
	if g := int(i) / maxNodes; g > 0 {
		return fmt.Sprintf("%s%d", nodeName(i), g+1)
	}
	return string(nodeName(i))
}

// longWait exceeds every wait of the raft leader for a better position.
const longWait = time.Minute
