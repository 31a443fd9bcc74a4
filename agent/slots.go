// SPDX-License-Identifier: Apache-2.0

package agent

// Replication slots are not replicated, so a failover would lose them. This file provides for both kinds, and the
// periodic TaskMaintenance does the work in Postgres.
//
// Physical slots keep WAL for the members. Any node may become the primary, so every node has one for each other
// member, and a standby advances its own by the positions that they report (PROTOCOL 12.4).
//
// A node of a standby cluster creates its own physical slot where it streams. Through a gateway it cannot return to a member
// that it has left, so that one drops the slot by what the others report (PROTOCOL 23.16).
//
// Logical slots belong to users. From PostgreSQL 17, standbys can keep copies of those that are marked as failover
// slots. Every other one ends with its primary, and this file finds out which were lost (PROTOCOL 12.7 to 12.10).

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// slotState is what this node knows of logical slots.
type slotState struct {
	// The primary's slots. A standby has them from the last status that it has taken.
	failover    []string // those that are to survive a failover
	primaryOnly []string // those that will not

	// As a standby.
	unready []string // the failover slots that would not survive its promotion
	synced  []string // those that would

	// As the primary.
	lost       []string      // slots of the previous primary that were missing at the promotion, and still are
	lostAt     time.Duration // when that promotion was
	loggedLost bool          // the log has warned of them
	awaited    []string      // the physical slots for which consumers wait, as given to the last TaskMaintenance

	// Of the last TaskMaintenance.
	advice          []string
	logicalDecoding bool          // wal_level allows logical slots
	dormant         bool          // but there is none, and the first one will write WAL
	listedAt        time.Duration // when it began
}

// lostSlotAdviceTime is how long the status mentions lost slots. Perhaps nobody needs them.
const lostSlotAdviceTime = 24 * time.Hour

// slotTargets lists those for whom this node keeps WAL: the other data nodes, and the backups.
func (m *Machine) slotTargets() []cluster.SlotTarget {
	var list []cluster.SlotTarget
	for _, mb := range m.st.Members {
		if mb.Inc != m.opt.Self && !mb.Witness {
			list = append(list, m.slotTargetOf(mb.Inc))
		}
	}
	if m.opt.Archive {
		list = append(list, cluster.SlotTarget{Archive: true, End: m.backups.archivedUpTo()})
	}
	return list
}

// slotTargetOf says what a member's slot is needed for, and how far it may be advanced. It is advanced only for the
// primary and members that follow the present epoch, because the others may have to give up their WAL. On the primary,
// the WAL senders advance the slots.
func (m *Machine) slotTargetOf(inc cluster.Incarnation) cluster.SlotTarget {
	target := cluster.SlotTarget{Inc: inc}
	p := m.peers.get(inc)
	if !m.present(p) {
		return target
	}
	s := p.status
	getsNewWAL := s.Streaming || inc == m.st.Primary()
	isCurrent := getsNewWAL && s.Known && s.Epoch == m.epoch()
	target.Busy = isCurrent || s.Copying
	if isCurrent && !m.isPrimary() {
		target.End = s.Position.LSN
	}
	return target
}

// fedSlots names the slots of the standby clusters' nodes that have caught up with this node. Their application_name is
// their slot's name.
func fedSlots(senders []cluster.Sender) (names []string) {
	for _, s := range senders {
		hasCaughtUp := s.State == "streaming" && s.Flush != 0
		if hasCaughtUp && strings.HasPrefix(s.App, cluster.FollowSlotPrefix) {
			names = append(names, s.App)
		}
	}
	return names
}

// slotsFedElsewhere names the standby clusters' slots that are in use on another member. That counts only if it has the
// WAL of the present epoch to give.
func (c *core) slotsFedElsewhere() (names []string) {
	for _, p := range c.presentDataNodes() {
		getsNewWAL := p.status.Streaming || p.status.Serving
		if getsNewWAL && p.status.Epoch == c.epoch() {
			names = append(names, p.status.Feeds...)
		}
	}
	return names
}

// awaitedSlots chooses the standbys that logical consumers wait for, so that they see no change that a failover could
// lose (PROTOCOL 12.8). A standby that is silent is left out, because it may be frozen.
func (m *Machine) awaitedSlots(st *cluster.State, d cluster.Durability) []string {
	var streaming []cluster.Follower
	for _, inc := range d.Set {
		name := cluster.SyncName(st.NameOf(inc), inc, st.Epoch().Epoch)
		i := slices.IndexFunc(m.pg.Senders, func(s cluster.Sender) bool {
			return s.App == name && s.State == "streaming" && s.Flush != 0
		})
		if i >= 0 && m.present(m.peers.get(inc)) {
			streaming = append(streaming, cluster.Follower{Inc: inc, Flush: m.pg.Senders[i].Flush})
		}
	}
	return cluster.SynchronizedSlots(d.K, streaming, m.slots.awaited)
}

// slotsToCheck prepares a TaskMaintenance, and returns the logical slots that it has to look after. On the primary they
// are those whose copy is not ready on some standby. A standby first takes over the primary's latest lists, and then
// checks the failover slots, unless it cannot be elected.
func (m *Machine) slotsToCheck(primary bool) []string {
	if primary {
		return m.slotsThatStandbysLack()
	}
	m.takeOverSlotLists()
	if !m.st.InSets(m.opt.Self) {
		return nil
	}
	return m.slots.failover
}

func (m *Machine) slotsThatStandbysLack() (names []string) {
	for _, p := range m.peers {
		if m.present(p) {
			names = append(names, p.status.Unready...)
		}
	}
	return names
}

// takeOverSlotLists stores the serving primary's lists. If it fails, they tell its successor what was lost.
func (m *Machine) takeOverSlotLists() {
	p := m.peers.get(m.st.Primary())
	if m.present(p) && p.status.Serving && p.status.Epoch == m.epoch() {
		m.slots.failover, m.slots.primaryOnly = p.status.Slots, p.status.Ending
	}
}

// recordSlots records the slots that a TaskMaintenance found.
func (m *Machine) recordSlots(primary bool, r Result) {
	s := &m.slots
	s.advice = r.Advice
	s.unready = r.Unready
	s.logicalDecoding, s.dormant = r.Decoding, r.Dormant
	if !primary {
		return
	}
	s.failover, s.primaryOnly = r.Slots, r.Ending
	adviceHasExpired := m.now > s.lostAt+lostSlotAdviceTime
	s.lost = slices.DeleteFunc(s.lost, func(name string) bool {
		exists := slices.Contains(s.failover, name) || slices.Contains(s.primaryOnly, name)
		return exists || adviceHasExpired
	})
	if len(s.lost) > 0 && !s.loggedLost {
		s.loggedLost = true
		m.log(true, "logical slots lost", "", strings.Join(s.lost, ", ")+": their consumers have to resynchronize")
	}
}

// recordPromotion records which logical slots of the last primary this one does not have. The lists are copied, because
// they may belong to a status.
func (s *slotState) recordPromotion(now time.Duration) {
	s.lost = append(slices.Clone(s.primaryOnly), s.unready...)
	s.lostAt = now
	s.loggedLost = false
	s.failover = slices.DeleteFunc(slices.Clone(s.failover), func(name string) bool {
		return slices.Contains(s.unready, name)
	})
	s.primaryOnly, s.unready, s.advice = nil, nil, nil
}

// addSlotStatus adds the logical slots, and those of standby clusters, to a status.
func (m *Machine) addSlotStatus(status *cluster.Status) {
	s := &m.slots
	status.Advice = append(status.Advice, s.advice[:min(maxStatusItems, len(s.advice))]...)
	status.Feeds = fedSlots(m.pg.Senders)
	status.Unready = s.unready
	status.Synced = append([]string{}, s.synced...) // never nil: see Status.Synced
	if !m.node.serving {
		return
	}
	status.Slots, status.Ending = s.failover, s.primaryOnly
	if len(s.lost) > 0 {
		status.Advice = append(status.Advice, fmt.Sprintf(
			"logical slots that did not survive the last change of primary: %s. "+
				"Their consumers have to resynchronize (docs/guides/replicate.md#logical-replication)", strings.Join(s.lost, ", ")))
	}
}
