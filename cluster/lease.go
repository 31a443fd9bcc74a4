// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// The lease keeps two primaries from serving at the same time.
//
// A primary that is cut off cannot learn that it has been replaced. So it serves only for a fixed time, L, after it has
// asked the voters, and only if a majority has granted that. A voter that takes part in an election grants no more, and
// reports the age of its last grant. The raft leader waits until the grants of a majority have run out.
//
// No two clocks are compared. The primary counts from before it has asked, and a voter from after that, so the voter's
// count ends later. The clocks only have to run at nearly the same rate (PROTOCOL 4).

// KillMargin is how long before the end of its lease a primary suspends Postgres (PROTOCOL 4.5.a). It is twice the
// slowest kill that was measured.
const KillMargin = 150 * time.Millisecond

// SuspendLimit is how long a suspended Postgres waits for a new lease before it is killed (PROTOCOL 4.5.d). Clients
// without a gateway hang meanwhile.
const SuspendLimit = 10 * time.Second

// RenewEvery is the interval between renewals of a lease of length l.
func RenewEvery(l time.Duration) time.Duration { return l / 5 }

// withDrift extends a wait to allow for another node's clock running up to 1 % slower.
func withDrift(d time.Duration) time.Duration { return d + d/100 }

// Lease is the primary's side of its lease: the last grant of each voter. All times are on the primary's own clock.
type Lease struct {
	Epoch  Epoch
	Config uint64 // the configuration of voters that the grants are for
	grants []grant
}

type grant struct {
	from Incarnation
	ends time.Duration // the time of the renewal plus L
}

// Reset drops all grants, because the epoch or the configuration of voters has changed (PROTOCOL 4.6.a).
func (l *Lease) Reset(e Epoch, config uint64) {
	*l = Lease{Epoch: e, Config: config}
}

// Granted records a grant. It counts from the time at which the primary sent the renewal.
func (l *Lease) Granted(from Incarnation, g Grant) {
	if g.Epoch != l.Epoch || g.Config != l.Config {
		return
	}
	ends := time.Duration(g.T0) + time.Duration(g.LeaseMS)*time.Millisecond
	for i := range l.grants {
		if l.grants[i].from == from {
			l.grants[i].ends = max(l.grants[i].ends, ends)
			return
		}
	}
	l.grants = append(l.grants, grant{from, ends})
}

// Ends is the end of the lease: the latest time to which a majority of voters granted it. Zero: no lease.
func (l *Lease) Ends(voters []Incarnation) time.Duration {
	var ends []time.Duration
	for _, g := range l.grants {
		if slices.Contains(voters, g.from) {
			ends = append(ends, g.ends)
		}
	}
	need := Majority(len(voters))
	if len(ends) < need {
		return 0
	}
	slices.SortFunc(ends, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	return ends[need-1]
}

// Valid reports whether the primary may serve at now. It must have enough time left to suspend Postgres.
func (l *Lease) Valid(voters []Incarnation, now time.Duration) bool {
	e := l.Ends(voters)
	return e != 0 && now < e-KillMargin
}

// GrantMemory is the voter's side: the grant that ends latest, and the last one for the current epoch. All times are on
// the voter's own clock.
type GrantMemory struct {
	At    time.Duration // when it gave the grant that ends latest
	Lease time.Duration // the length of that grant; zero: it never granted
	Epoch Epoch
	Last  time.Duration // when it gave the last grant for Epoch
}

// RestartedGrantMemory returns the memory of a voter that has just started. It has forgotten its grants, so it assumes
// that it just gave one for the longest lease that it knows (PROTOCOL 4.2).
func RestartedGrantMemory(now, longest time.Duration) GrantMemory {
	return GrantMemory{At: now, Lease: longest, Last: now}
}

// Raise makes the assumed grant longer when a restarted voter learns of a longer lease.
func (m *GrantMemory) Raise(longest time.Duration) { m.Lease = max(m.Lease, longest) }

// Granted records a grant that was given at now.
func (m *GrantMemory) Granted(now time.Duration, e Epoch, lease time.Duration) {
	if now+withDrift(lease) >= m.At+withDrift(m.Lease) { // compared with drift, as in LeaseRemaining
		m.At, m.Lease = now, lease
	}
	m.Epoch, m.Last = e, now
}

// MayGrant reports whether a voter grants a renewal (PROTOCOL 4.2). It refuses if it has promised itself to a later
// epoch, or knows another epoch, another primary, or an open election.
func MayGrant(s *State, self, from Incarnation, promise Epoch, r Renew) bool {
	e := s.Epoch()
	for _, inc := range []Incarnation{self, from} { // a quarantined node neither gives nor gets a grant (PROTOCOL 9.9)
		if m := s.Member(inc); m == nil || m.Quarantined {
			return false
		}
	}
	isFromPrimary := e.Epoch == r.Epoch && e.Primary == from
	epochIsEnding := promise > r.Epoch || s.Phase == PhaseElecting
	return s.votesInAnyConfig(self) && isFromPrimary && !epochIsEnding
}

// LeaseRemaining returns how long the lease that a reporter has granted may still last when its report arrives
// (PROTOCOL 4.4).
func LeaseRemaining(r Report) time.Duration {
	if r.GrantLeaseMS == 0 {
		return 0
	}
	return max(0, withDrift(r.Lease())-r.GrantAge())
}

// LeaseMinMS and LeaseMaxMS bound L, the length of a lease.
const (
	LeaseMinMS = 1000
	LeaseMaxMS = 60000
)

func (s *State) applySetLease(index uint64, c SetLease) (string, error) {
	if c.LeaseMS < LeaseMinMS || c.LeaseMS > LeaseMaxMS {
		return "", fmt.Errorf("lease of %d ms is outside %d..%d", c.LeaseMS, LeaseMinMS, LeaseMaxMS)
	}
	if c.Was != 0 && c.Was != s.LeaseMS {
		return "", fmt.Errorf("the lease is %d ms by now, not %d", s.LeaseMS, c.Was)
	}
	d := fmt.Sprintf("the lease of %d ms becomes %d ms", s.LeaseMS, c.LeaseMS)
	// A voter that restarts has forgotten its grants, and must assume the longest that it can have given.
	s.LongestMS = max(s.LongestMS, s.LeaseMS, c.LeaseMS)
	s.LeaseMS = c.LeaseMS
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: "set_lease", Rule: c.Rule, Detail: d})
	return d, nil
}
