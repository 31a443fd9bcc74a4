// SPDX-License-Identifier: Apache-2.0

package agent

// The history says how long clients were without a primary before each election. No node sees that directly, so it is
// estimated from the primary's statuses: the outage began with the last one in which it served, or earlier, if its
// commits or logins were already hanging then. Every node keeps this clock, because any may become the raft leader.
// No decision depends on it.

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

type outageHost interface {
	primaryHasServed() bool
}

// outageJob tells when the primary stopped working for its clients.
type outageJob struct {
	*core
	host outageHost

	seenAt    time.Duration // when the primary was last known to serve
	hungSince time.Duration // since when it has served no commit or no login; zero: it works
}

// minHang keeps the ordinary waits of commits out of an outage.
const minHang = time.Second

// onAdmitted is called when this node begins to serve as the primary.
func (j *outageJob) onAdmitted() { j.seenAt, j.hungSince = j.now, 0 }

// observe takes a status in which the primary serves. A hang is measured by polls that take seconds, so the earliest
// beginning is the best estimate.
func (j *outageJob) observe(s *cluster.Status) {
	j.seenAt = j.now
	// StuckMS is how long commits have made no progress, and ShutMS how long no connection has been accepted.
	hang := time.Duration(max(s.StuckMS, s.ShutMS)) * time.Millisecond
	switch {
	case hang >= minHang:
		j.hungSince = min(cmp.Or(j.hungSince, j.now), j.now-hang)
	case s.LeaseLeftMS > 0: // without a lease the primary is suspended, and reports no hang although it does not work
		j.hungSince = 0
	}
}

// recordServiceEnd is called when a peer dies or reports that it does not serve, before that is recorded. If it is the
// primary and its reports were on time, the outage begins now, and not with the last of them.
func (j *outageJob) recordServiceEnd(p *peer) {
	wasServing := p.inc == j.st.Primary() && p.status != nil && p.status.Serving
	knownDead := p.ownEvidence != nil
	wasOnTime := j.now < j.seenAt+leaderLate
	if wasServing && !knownDead && wasOnTime {
		j.seenAt = j.now
	}
}

// lengthMS is how long no primary has served, as far as the raft leader can tell when it opens an election. A primary
// that has stepped down gives its own figure in down, which may be nil.
func (j *outageJob) lengthMS(down *cluster.PgDown) int64 {
	if !j.host.primaryHasServed() {
		return cluster.SilentUnknown
	}
	began := cmp.Or(j.hungSince, j.seenAt)
	ms := (j.now - began).Milliseconds()
	if down != nil {
		ms = max(ms, down.ForMS)
	}
	return ms
}
