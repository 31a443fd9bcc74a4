// SPDX-License-Identifier: Apache-2.0

package agent

// The raft leader lets the primary of a pair go on alone when a majority misses the standby, and takes a lost node back
// only when it has been steady (PROTOCOL 3.4.b, 3.4.c). Each node observes both for itself, and says so in its status. So
// a new raft leader can decide at once, which matters because the lost node may have been the last one.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// silenceSlack is added to the lease, because a node that stalls may have been about to send its next status.
const silenceSlack = idleStatusInterval + statusInterval

// How long a node that was lost must be back before it is steady. Each loss that has held up commits doubles the time
// for the next, until the node has stayed for lossMemory.
const (
	firstProbation = 10 * time.Second
	MaxProbation   = 2 * time.Minute
	lossMemory     = 10 * time.Minute
)

// attendance is whether each other member is there, and how reliably. It outlasts their boots.
type attendance map[cluster.Incarnation]*attendee

// attendee is the attendance of one member.
type attendee struct {
	heardAt   time.Duration // when its last message came; zero: none has since this node started
	announced bool          // by then it had announced its stop
	missing   bool          // it has been found gone, and not heard since

	probation time.Duration // for how long it must be back; zero: it has not been lost
	backAt    time.Duration // when it was first heard after its last loss; zero: not yet
}

func (a attendance) of(inc cluster.Incarnation) *attendee {
	if a[inc] == nil {
		a[inc] = &attendee{}
	}
	return a[inc]
}

// hear records a message from a peer, after it has been handled.
func (a attendance) hear(p *peer, now time.Duration) {
	e := a.of(p.inc)
	e.heardAt, e.announced, e.missing = now, p.leaving, false
	if e.backAt == 0 {
		e.backAt = now
	}
}

// observe looks for data voters that are gone, and reports whether it has found another. silence tells how much of the
// time since then counts against a peer, and not against this node.
func (a attendance) observe(c *core, silence func(since time.Duration) time.Duration) (found bool) {
	for i := range c.st.Members {
		member := &c.st.Members[i]
		if member.Inc == c.opt.Self || member.Witness || !member.Voter {
			continue
		}
		if e := a.of(member.Inc); !e.missing && (e.isSilent(c, silence) || isProvedDead(c, member)) {
			e.lose(c.now, c.st.InSets(member.Inc))
			found = true
		}
	}
	return found
}

// isSilent reports whether the member has been silent for as long as would cost a primary its role. After a start of all
// nodes that is longer (PROTOCOL 10.4).
func (e *attendee) isSilent(c *core, silence func(since time.Duration) time.Duration) bool {
	if e.heardAt == 0 {
		return silence(c.opt.Start) >= cluster.ReturnWait
	}
	return silence(e.heardAt) >= c.st.Lease()+silenceSlack
}

// isProvedDead reports whether this node has evidence that a member's PID 1 has died, and knows of no later one.
func isProvedDead(c *core, member *cluster.Member) bool {
	p := c.peers.get(member.Inc)
	return p != nil && !c.st.FastOff && !p.in && p.ownEvidence.About(p.inc, p.boot)
}

// lose records that the member is gone. A planned stop is no sign of an unreliable node.
func (e *attendee) lose(now time.Duration, wasAwaited bool) {
	e.missing = true
	if e.announced || e.heardAt == 0 {
		return
	}
	switch {
	case e.probation == 0 || now >= e.backAt+lossMemory:
		e.probation = firstProbation
	case wasAwaited:
		e.probation = min(2*e.probation, MaxProbation)
	}
	e.backAt = 0
}

// isUnsteady reports whether the member was lost, and has not been back for long enough.
func (e *attendee) isUnsteady(now time.Duration) bool {
	return e.probation != 0 && (e.backAt == 0 || now < e.backAt+e.probation)
}

// addStatus names the members for which commits wait in vain, and those for which they should not wait yet.
func (a attendance) addStatus(c *core, s *cluster.Status) {
	for i := range c.st.Members {
		inc := c.st.Members[i].Inc
		e := a[inc]
		if e == nil {
			continue
		}
		if e.missing && c.st.InSets(inc) {
			s.Missing = append(s.Missing, inc)
		}
		if e.isUnsteady(c.now) && !c.st.InSets(inc) {
			s.Unsteady = append(s.Unsteady, inc)
		}
	}
}
