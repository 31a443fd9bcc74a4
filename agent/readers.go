// SPDX-License-Identifier: Apache-2.0

package agent

// Gateways send read-only sessions to standbys, and move them to another node when one stops or falls behind. They
// decide that by what each standby tells them, which this file provides: whether it takes readers, is about to leave or
// is closed, and how old its data is. A standby that is to stop also waits a moment, so that its readers can finish
// their transactions and move (PROTOCOL 16.29 to 16.31).

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// readerState is what one run of a standby's Postgres tells the gateways.
type readerState struct {
	since        time.Duration // when this run first followed a primary, which also identifies it; zero: it has not
	followed     cluster.Epoch // the last epoch that it has followed
	leavingSince time.Duration // since when it is to stop or restart; zero: it is not
	lag          lagClock
}

// trackReaders keeps readerState up to date. It is called after every event.
func (m *Machine) trackReaders() {
	r := &m.node.readers
	m.timeCondition(&r.leavingSince, m.stop.begun || m.restart.isDue())
	if !m.pg.Running || m.isPrimary() || !m.following() {
		return
	}
	r.since = cmp.Or(r.since, m.now)
	r.followed = m.epoch()
	replayed := m.pg.Replay
	// The primary's flushed WAL may end within a record, which replay cannot pass. If it waits for more, it has done
	// all that it can with the WAL received.
	if m.pg.WantsWAL && m.pg.Streaming {
		replayed = max(replayed, m.pg.Position.LSN)
	}
	r.lag.replay(r.followed, replayed)
}

// awaitsReaders reports whether a standby that is to stop still gives the gateways time to move its readers.
func (m *Machine) awaitsReaders() bool {
	return m.gateways.Readers > 0 && m.pg.Running && m.now < m.node.readers.leavingSince+m.drainLimit(0)
}

// standbyState tells the gateways whether readers may come, should leave when they can, or must leave.
func (m *Machine) standbyState() view.StandbyState {
	// The gate is the rules in pg_hba.conf that reject clients, as before a promotion.
	isOpenStandby := !m.isPrimary() && !m.pg.ReadWrite && m.node.gate == gateOpen
	othersAreSounder := m.scrub.damaged() && !m.noCleanCopy()
	if !isOpenStandby || othersAreSounder || m.image.indexCheck.MissesRows() {
		return view.StandbyClosed
	}
	isAboutToStop := m.stop.begun || m.restart.isDue() || m.tasks.inForeground(TaskStop)
	// A standby with a slow disk or network sheds its readers if the primary is not slow too.
	if isAboutToStop || m.speed.shedsReaders() {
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

// standbyService is what the gateways learn about this node as a standby.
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

// electionRank is a node's place among the members, from 1, if an election finds them equal in all that changes over
// time (PROTOCOL 5.4.b). Gateways log in ahead of time at the standbys that are most likely to win.
func electionRank(members []cluster.Member, self cluster.Incarnation, priority int) int {
	rank := 1
	for _, other := range members {
		isAhead := other.Priority > priority || (other.Priority == priority && other.Inc < self)
		if other.Inc != self && isAhead {
			rank++
		}
	}
	return rank
}

// lagSeconds is the age of a standby's data, or -1 if that is unknown or this is no standby.
func (m *Machine) lagSeconds() int64 {
	lag := &m.node.readers.lag
	if !lag.known || m.isPrimary() || m.pg.ReadWrite {
		return -1
	}
	return int64(lag.age(m.now) / time.Second)
}

const maxLagMarks = 256

// lagClock times how long ago a standby last had all that its primary had. The time of the last replayed commit would
// not do: it ages while the primary is idle, and is on another machine's clock.
//
// Each status of the primary leaves a mark with its position and the time, and replay removes the marks that it passes.
// The lag is the age of the oldest mark that is left or, if none is, the time since the primary was last heard.
type lagClock struct {
	epoch   cluster.Epoch // of all marks
	marks   []lagMark     // not replayed yet, oldest first; at most maxLagMarks
	heardAt time.Duration // when the last mark was made
	known   bool          // replay has reached a mark; nothing tells how old the WAL before the first one is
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
	mark := lagMark{lsn: lsn, since: now}
	if now > c.heardAt+time.Second { // after a silence, the new WAL may be as old as that
		mark.since = c.heardAt
	}
	// The new timeline may fork before the old marks, so their positions mean nothing. The lag goes on all the same.
	if epoch != c.epoch && len(c.marks) > 0 {
		mark.since = c.marks[0].since
		c.marks = nil
	}
	if len(c.marks) == maxLagMarks {
		c.thin(now)
	}
	c.epoch = epoch
	c.heardAt = now
	c.marks = append(c.marks, mark)
}

// thin makes room by merging two neighbouring marks into one, with the earlier time and the later position. That can
// only overstate the lag, and it takes the pair where the error is the smallest share of the lag.
func (c *lagClock) thin(now time.Duration) {
	best, leastShare := 0, math.Inf(1)
	for i := range len(c.marks) - 2 {
		span := c.marks[i+2].since - c.marks[i].since
		age := now - c.marks[i].since
		if share := float64(span) / float64(age); share < leastShare {
			best, leastShare = i, share
		}
	}
	c.marks[best].lsn = c.marks[best+1].lsn
	c.marks = slices.Delete(c.marks, best+1, best+2)
}

// replay records how far the standby has replayed the WAL of an epoch.
func (c *lagClock) replay(epoch cluster.Epoch, lsn cluster.LSN) {
	if epoch != c.epoch {
		return
	}
	for len(c.marks) > 0 && c.marks[0].lsn <= lsn {
		c.marks = slices.Delete(c.marks, 0, 1)
		c.known = true
	}
}

func (c *lagClock) age(now time.Duration) time.Duration {
	if len(c.marks) > 0 {
		return now - c.marks[0].since
	}
	return now - c.heardAt
}
