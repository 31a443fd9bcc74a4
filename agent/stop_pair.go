// SPDX-License-Identifier: Apache-2.0

package agent

// In a pair of data nodes, neither can stop without the other's help (PROTOCOL 3.4.a, 10.2.a). Commits wait for the
// standby until the raft leader has taken it out of the durability set, and the primary can hand over only to a standby
// that is in it. So a planned stop waits for either change. Clients notice nothing of that, because the node works on.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// maxPairWait limits each of these waits. It leaves time for the shutdown before Docker kills a container, after 10 s.
const maxPairWait = 4 * time.Second

// pairStop is what a planned stop waits for in a pair.
type pairStop struct {
	awaitsSuccessor bool          // this primary has put its switchover off
	aloneAt         time.Duration // since when this node has been the standby that stops alone; zero: it is not
	isOver          bool          // the stop has gone on to the shutdown, so no wait may start Postgres again
}

// awaitsDrop reports whether this node works on as a standby, because the raft leader is about to take it out of the
// durability set. A leader of 0.4.0, or one without PGQUORUM_DEGRADE, never does.
func (s *pairStop) awaitsDrop(c *core, v *cluster.LeaderView) bool {
	stopsAlone := !s.isOver && v.StandbyStoppingAlone() == c.opt.Self
	waited := c.timeCondition(&s.aloneAt, stopsAlone)
	return stopsAlone && waited < maxPairWait
}

// putsSwitchoverOff reports whether a primary that has begun to stop at since waits for a standby that is on its way
// back, and records that. target is the standby that could take over now, or zero. One whose place in the durability set
// is still pending could not go on alone afterwards.
func (s *pairStop) putsSwitchoverOff(c *core, target cluster.Incarnation, since time.Duration) bool {
	set := c.st.D.Set
	lacksSuccessor := len(set) <= 2 && !slices.Contains(set, target)
	hasTime := c.now < since+min(maxPairWait, c.opt.StopTimeout/2)
	s.awaitsSuccessor = lacksSuccessor && hasTime && c.anyMember(func(p *peer) bool { return mayReturnSoon(c, p) })
	return s.awaitsSuccessor
}

// mayReturnSoon reports whether a member could be the primary's synchronous standby in a few seconds.
func mayReturnSoon(c *core, p *peer) bool {
	member := c.st.Member(p.inc)
	if member.Witness || !member.Voter || member.Priority == 0 {
		return false
	}
	if c.present(p) && !p.leaving {
		return !p.status.Copying
	}
	// One that has left the set for its stop may only be restarted. One that is still in it stops together with this node, or
	// has failed, and can be elected later.
	isOrWasJustHere := c.present(p) || c.now < p.changedAt+cluster.LostAfter
	return isOrWasJustHere && !c.st.InSets(p.inc)
}
