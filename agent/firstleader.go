// SPDX-License-Identifier: Apache-2.0

package agent

// When a whole cluster starts, raft has no leader, and would notice that only by its election timeout. Nothing can be
// registered until then, so no primary serves. But voters that have just started know that none of them leads, and
// campaign as soon as they are a majority (PROTOCOL 10.4.a). Raft's pre-vote keeps that from disturbing a leader.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// campaignSpacing is the time between the turns of two voters. The first may lose, because its log is shorter.
const campaignSpacing = Beat

// firstCampaign is a node's one campaign after its start.
type firstCampaign struct {
	over       bool          // it has had its turn, or needs none
	majorityAt time.Duration // since when a majority of voters have just started; zero: they have not
	term       uint64        // raft's, before that
}

// takeTurn reports whether this node is to campaign now, and records that.
func (f *firstCampaign) takeTurn(c *core) bool {
	f.over = f.over || c.raftLeader != 0
	if f.over || !c.st.IsVoter(c.opt.Self) {
		return false
	}
	if f.majorityAt == 0 {
		f.term = c.term
	}
	started, ahead := []cluster.Incarnation{c.opt.Self}, 0
	for _, p := range c.peers {
		if !c.present(p) || !p.status.NoGrantYet || !c.st.IsVoter(p.inc) {
			continue
		}
		started = append(started, p.inc)
		if p.inc < c.opt.Self {
			ahead++
		}
	}
	isMajority := c.st.HasMajority(started)
	waited := c.timeCondition(&f.majorityAt, isMajority)
	f.over = isMajority && waited >= time.Duration(ahead)*campaignSpacing
	anotherCampaigns := c.term != f.term
	return f.over && !anotherCampaigns
}
