// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// readerState is what a standby tells the gateways for the sake of its readers (PROTOCOL 16.29 to 16.31).
type readerState struct {
	since        time.Duration // when this run of Postgres first followed a primary; zero: it has not
	followed     cluster.Epoch
	leavingSince time.Duration
	lag          lagClock
}

func (m *Machine) trackReaders() {
	r := &m.node.readers
	m.heldFor(&r.leavingSince, m.stop.begun || m.restartDue())
	if !m.pg.Running || m.isPrimary() || !m.following() {
		return
	}
	r.since, r.followed = cmp.Or(r.since, m.now), m.epoch()
	at := m.pg.Replay
	if m.pg.WantsWAL && m.pg.Streaming { // the primary's flushed WAL may end within a record
		at = max(at, m.pg.Position.LSN)
	}
	r.lag.replay(r.followed, at)
}

// awaitsReaders reports whether a standby that is to stop still gives the gateways time to move its readers.
func (m *Machine) awaitsReaders() bool {
	return m.gateways.Readers > 0 && m.pg.Running && m.now < m.node.readers.leavingSince+m.drainLimit(0)
}

func (m *Machine) standbyState() view.StandbyState {
	switch {
	case m.isPrimary() || m.pg.ReadWrite || m.node.gate != gateOpen || m.image.indexCheck.MissesRows() || (m.scrub.damaged() && !m.noCleanCopy()):
		return view.StandbyClosed
	case m.stop.begun || m.restartDue() || m.tasks.inForeground(TaskStop) || m.speed.shedsReaders(m):
		return view.StandbyLeaving
	}
	return view.StandbyOpen
}

// noCleanCopy reports whether every node that could take this standby's readers is damaged (PROTOCOL 24.4).
func (m *Machine) noCleanCopy() bool {
	primary := m.peers.get(m.st.Primary())
	cleanStandby := func(p *peer) bool { return m.present(p) && p.status.Streaming && !p.status.Damaged() }
	return primary != nil && primary.status.Damaged() && !m.anyMember(cleanStandby)
}

func (m *Machine) standbyService() view.Standby {
	r := &m.node.readers
	if r.since == 0 {
		return view.Standby{}
	}
	s := view.Standby{State: m.standbyState(), Run: int64(r.since), Followed: r.followed, LagS: m.lagSeconds()}
	if eligible, _ := m.eligible(); eligible && m.st.InSets(m.opt.Self) {
		s.Rank = electionRank(m.st.Members, m.opt.Self, m.opt.Priority)
	}
	return s
}

// electionRank is a node's place among the members, from 1, by the lasting criteria of PROTOCOL 5.4.b.
func electionRank(members []cluster.Member, self cluster.Incarnation, priority int) int {
	rank := 1
	for _, o := range members {
		if o.Inc != self && cmp.Or(cmp.Compare(priority, o.Priority), cmp.Compare(o.Inc, self)) < 0 {
			rank++
		}
	}
	return rank
}

// lagSeconds is the age of a standby's data, or -1.
func (m *Machine) lagSeconds() int64 {
	if c := &m.node.readers.lag; c.known && !m.isPrimary() && !m.pg.ReadWrite {
		return int64(c.age(m.now) / time.Second)
	}
	return -1
}

const maxLagMarks = 256

// lagClock times how long ago a standby last had all that its primary had, on the standby's own clock. The time of the last
// replayed commit would not do: it ages while the primary is idle.
type lagClock struct {
	epoch   cluster.Epoch
	marks   []lagMark // not replayed yet, oldest first
	heardAt time.Duration
	known   bool // replay has reached a mark; nothing tells how old the WAL before the first one is
}

// lagMark is a position of the primary, and since when it can have had more than at the previous mark.
type lagMark struct {
	lsn   cluster.LSN
	since time.Duration
}

// hear records a position of the serving primary.
func (c *lagClock) hear(now time.Duration, epoch cluster.Epoch, lsn cluster.LSN) {
	if lsn == 0 { // it has not polled its Postgres yet
		return
	}
	mark := lagMark{lsn, now}
	if now > c.heardAt+time.Second {
		mark.since = c.heardAt
	}
	if epoch != c.epoch && len(c.marks) > 0 { // the new timeline may fork before them
		mark.since, c.marks = c.marks[0].since, nil
	}
	if len(c.marks) == maxLagMarks {
		c.thin(now)
	}
	c.epoch, c.heardAt, c.marks = epoch, now, append(c.marks, mark)
}

// thin merges the two marks that overstate the lag by the smallest share.
func (c *lagClock) thin(now time.Duration) {
	best, least := 0, math.Inf(1)
	for i := range len(c.marks) - 2 {
		if share := float64(c.marks[i+2].since-c.marks[i].since) / float64(now-c.marks[i].since); share < least {
			best, least = i, share
		}
	}
	c.marks[best].lsn = c.marks[best+1].lsn
	c.marks = slices.Delete(c.marks, best+1, best+2)
}

// replay records how far the standby has replayed the WAL of an epoch.
func (c *lagClock) replay(epoch cluster.Epoch, lsn cluster.LSN) {
	for epoch == c.epoch && len(c.marks) > 0 && c.marks[0].lsn <= lsn {
		c.marks, c.known = slices.Delete(c.marks, 0, 1), true
	}
}

func (c *lagClock) age(now time.Duration) time.Duration {
	if len(c.marks) > 0 {
		return now - c.marks[0].since
	}
	return now - c.heardAt
}
