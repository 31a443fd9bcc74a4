// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"time"
)

// In a pair, a durability set of two, every commit waits for the one standby. To degrade is to take that out of the set,
// so that the primary goes on alone. It is an ordinary change of the set, so no timing can lose a commit. But commits are
// on one disk afterwards, and only the primary can be elected. So the raft leader needs a reason (PROTOCOL 3.4):
//
//   - Commits have waited for long.
//   - The standby announces its stop: see pairstop.go.
//   - A majority agrees that the standby is gone, by the signs that would replace a primary.

// Degrade is PGQUORUM_DEGRADE: how long commits wait for the standby of a pair, or one of the two constants.
type Degrade time.Duration

// The values that are no time.
const (
	DegradeNever Degrade = 0
	DegradeAuto  Degrade = -1 // as soon as a majority misses the standby, and else after MinDegrade
)

// MinDegrade is the shortest wait for a standby of which nobody knows that it is gone. It outlasts a restart of Postgres.
const MinDegrade = 30 * time.Second

// After is how long commits wait at most; zero: forever.
func (d Degrade) After() time.Duration {
	if d == DegradeAuto {
		return MinDegrade
	}
	return time.Duration(d)
}

// String is the value as it is written in the environment.
func (d Degrade) String() string {
	switch d {
	case DegradeNever:
		return "never"
	case DegradeAuto:
		return "auto"
	}
	return time.Duration(d).String()
}

// DegradableStandby returns the standby for which all commits wait, if this setting can end that wait. Otherwise it
// returns zero.
func (s *State) DegradableStandby(d Degrade) Incarnation {
	if d == DegradeNever || s.Paused || s.Async() {
		return 0
	}
	return s.onlyStandby()
}

// onlyStandby returns the one member that the durability sets have beside the primary, or zero if there are none or more.
func (s *State) onlyStandby() (standby Incarnation) {
	for _, m := range s.Members {
		switch {
		case m.Inc == s.Primary() || !s.InSets(m.Inc):
		case standby != 0:
			return 0
		default:
			standby = m.Inc
		}
	}
	return standby
}

// LacksSyncStandbys reports whether commits lack synchronous standbys. An election or a silent primary does not end
// that: while two data nodes are partitioned from each other, each may be elected in turn, and neither serves.
func (v *LeaderView) LacksSyncStandbys() bool {
	d := v.State.D
	if v.State.Async() || d.K <= 0 {
		return false
	}
	return v.electing() || v.liveCopies(d) <= d.K
}

// shouldDegrade reports whether commits have waited long enough to shrink the durability set (PROTOCOL 3.4). A new epoch
// first gets time to find standbys.
func (v *LeaderView) shouldDegrade() bool {
	if v.Degrade == DegradeNever || v.State.Paused || v.primaryStatus() == nil {
		return false
	}
	// ShortFor is for how long commits have lacked synchronous standbys.
	return v.ShortFor >= v.Degrade.After() && v.EpochAge >= ServeDeadline
}

// nonStreamingMember returns the standby of a durability set of two if it does not stream, else zero.
func (v *LeaderView) nonStreamingMember() Incarnation {
	for _, inc := range v.State.D.Set {
		if inc != v.State.Primary() && !v.streams(inc) {
			return inc
		}
	}
	return 0
}

// goneStandby returns the standby of a pair if the primary and a majority agree that it is gone, and the primary may go
// on without it at once. Otherwise it returns zero (PROTOCOL 3.4.b).
//
// Whether it streams is not asked: a WAL sender outlives a machine that has lost power by seconds.
func (v *LeaderView) goneStandby() Incarnation {
	standby := v.State.DegradableStandby(v.Degrade)
	if v.Degrade != DegradeAuto || standby == 0 {
		return 0
	}
	if p := v.peer(standby); p != nil && p.isHeard() { // the others' word is older
		return 0
	}
	var agree []Incarnation
	for i := range v.Peers {
		if q := &v.Peers[i]; q.stays() && slices.Contains(q.Status.Missing, standby) {
			agree = append(agree, q.Inc)
		}
	}
	primaryAgrees := slices.Contains(agree, v.State.Primary())
	if !primaryAgrees || !v.State.HasMajority(agree) || !v.primaryStatus().couldGoOnAlone() {
		return 0
	}
	return standby
}

// stays reports whether a node is heard, and has not been told to stop.
func (p *PeerView) stays() bool { return p.isHeard() && !p.Status.Leaving && !p.Status.Guarded }

// couldGoOnAlone reports whether a primary's Postgres runs and answers. Once its standby is out of the durability set,
// no other node can be elected.
func (s *Status) couldGoOnAlone() bool {
	runs := s.Role == RoleServing || s.Role == RolePromoting
	return runs && s.StuckWhy == ""
}

// mustProveSteady reports whether a node stays out of the durability set for now, because all commits would wait for it,
// and it was lost a short while ago (PROTOCOL 3.4.c). A primary that is told to stop needs any successor.
func (v *LeaderView) mustProveSteady(inc Incarnation) bool {
	if v.Degrade != DegradeAuto || v.State.Async() || len(v.State.D.Set) != 1 {
		return false
	}
	primary := v.peer(v.State.Primary())
	return primary != nil && primary.stays() && slices.Contains(primary.Status.Unsteady, inc)
}

// nextForSet returns a voter that joins the durability set now, or zero.
func (v *LeaderView) nextForSet() Incarnation {
	for _, inc := range v.caughtUpMembers(true) {
		if !v.mustProveSteady(inc) {
			return inc
		}
	}
	return 0
}
