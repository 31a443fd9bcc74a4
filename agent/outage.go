// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// outageClock tells when the primary stopped working for its clients. It is only for the history.
type outageClock struct {
	seenAt    time.Duration // when the primary last reported that it serves
	hungSince time.Duration // since when it has served no commit or no login; zero: it works
}

// minHang keeps the ordinary waits of commits out of an outage.
const minHang = time.Second

// observe takes a status in which the primary serves. A hang is measured by polls that take seconds, so the earliest
// beginning is the best estimate.
func (c *outageClock) observe(now time.Duration, s *cluster.Status) {
	c.seenAt = now
	if hang := time.Duration(max(s.StuckMS, s.ShutMS)) * time.Millisecond; hang >= minHang {
		c.hungSince = min(cmp.Or(c.hungSince, now), now-hang)
	} else if s.LeaseLeftMS > 0 { // a suspended primary reports no hang
		c.hungSince = 0
	}
}

// recordServiceEnd is called when a peer dies or reports that it does not serve. If it is the primary and its reports
// were on time, the outage begins now, and not with the last of them.
func (m *Machine) recordServiceEnd(p *peer) {
	if p.inc == m.st.Primary() && p.status != nil && p.status.Serving && p.ownEvidence == nil && m.now < m.leader.seenAt+leaderLate {
		m.leader.seenAt = m.now
	}
}

// outageMS is how long no primary has served, as far as the raft leader can tell when it opens an election.
func (m *Machine) outageMS(down *cluster.PgDown) int64 {
	if !m.leader.hasServed { // this node has not seen the primary serve
		return cluster.SilentUnknown
	}
	ms := (m.now - cmp.Or(m.leader.hungSince, m.leader.seenAt)).Milliseconds()
	if down != nil {
		ms = max(ms, down.ForMS)
	}
	return ms
}
