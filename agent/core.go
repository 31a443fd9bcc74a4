// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// core is what every job may read. Only the Machine writes it, and none of its methods changes it.
type core struct {
	opt Options
	now time.Duration // the time of the current or last step; it never goes back

	// Raft and the replicated state.
	st         *cluster.State      // nil until the formation has been applied; it is replaced, and never changed
	applied    uint64              // raft's index of st
	term       uint64              // raft's
	raftLeader cluster.Incarnation // zero: none is known
	epochAt    time.Duration       // when this node learnt of the epoch
	phaseAt    time.Duration       // when this node learnt of the phase or election

	pg    Facts // the last poll, corrected by what tasks and exits have shown since
	tasks taskState
	peers peerSet
}

// epoch is the present epoch, or zero without a state. During an election it is still the old one.
func (c *core) epoch() cluster.Epoch {
	if c.st == nil {
		return 0
	}
	return c.st.Epoch().Epoch
}

// electing reports whether an election is open.
func (c *core) electing() bool { return c.st.Phase == cluster.PhaseElecting }

// isPrimary reports whether the state names this node as the primary, and no election is open. Postgres need not be
// promoted yet, or even run: see serves.
func (c *core) isPrimary() bool { return c.st.Primary() == c.opt.Self && !c.electing() }

func (c *core) isRaftLeader() bool { return c.raftLeader == c.opt.Self }

// registered reports whether the replicated state knows this very boot of the node.
func (c *core) registered() bool {
	me := c.st.Member(c.opt.Self)
	return me != nil && me.Boot == c.opt.Boot
}

// present reports whether a peer is linked and has sent its status lately. p may be nil. If the answer is yes, neither
// p nor p.status is.
func (c *core) present(p *peer) bool {
	if p == nil || !p.linked() {
		return false
	}
	return p.status != nil && c.now-p.statusAt <= cluster.StatusFresh
}

// otherServes reports whether another node serves as the primary of this epoch, by its last status.
func (c *core) otherServes() bool {
	p := c.peers.get(c.st.Primary())
	if p == nil || p.status == nil {
		return false
	}
	return p.status.Serving && p.status.Epoch == c.epoch()
}

// anyMember reports whether a peer that is a member satisfies is. That is also called for peers without a status.
func (c *core) anyMember(is func(*peer) bool) bool {
	return slices.ContainsFunc(c.peers, func(p *peer) bool { return c.st.Member(p.inc) != nil && is(p) })
}

// presentDataNodes returns the other members that have a PostgreSQL, and have been heard lately.
func (c *core) presentDataNodes() []*peer {
	var nodes []*peer
	for _, p := range c.peers {
		member := c.st.Member(p.inc)
		if member != nil && !member.Witness && c.present(p) {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

// firstSinceUpgrade reports whether the present data comes from an upgrade, and no earlier epoch has served it.
func (c *core) firstSinceUpgrade() bool {
	epochs := c.st.Epochs
	root := lastRoot(epochs)
	if root < 0 || epochs[root].Lossy { // a restore or a rollback also begins with other data, but loses commits
		return false
	}
	earlier := epochs[root : len(epochs)-1]
	return !slices.ContainsFunc(earlier, func(e cluster.EpochRecord) bool { return e.Served != 0 })
}

// tryRepeatSince is like Machine.tryRepeat, for an interval that outlasts a change of phase. It keeps the time in last,
// which is zero if the action never happened.
func (c *core) tryRepeatSince(last *time.Duration, every time.Duration) bool {
	if *last != 0 && c.now < *last+every {
		return false
	}
	*last = c.now
	return true
}

// timeCondition is a stopwatch for a condition, and returns how long that has held. It keeps the beginning in since, which
// is zero while the condition does not hold.
func (c *core) timeCondition(since *time.Duration, holds bool) time.Duration {
	switch {
	case !holds:
		*since = 0
		return 0
	case *since == 0:
		*since = c.now
	}
	return c.now - *since
}
