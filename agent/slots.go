// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// slotState is what this node knows of logical slots (PROTOCOL 12.7 to 12.10).
type slotState struct {
	// Of the primary: of this node, or of the last one that has reported.
	failover, primaryOnly []string

	unready    []string // as a standby: the failover slots that would not survive its promotion
	synced     []string // and those that would
	lost       []string // as a primary: slots of the previous primary that were missing at promotion
	lostAt     time.Duration
	loggedLost bool // in the log
	advice     []string
	awaited    []string // as a primary: for whose slots consumers wait

	logicalDecoding bool          // wal_level allows logical slots
	dormant         bool          // but there is none, and the first one will write WAL
	listedAt        time.Duration // when the last listing began
}

// lostSlotAdviceTime is how long the status mentions lost slots. Perhaps nobody needs them.
const lostSlotAdviceTime = 24 * time.Hour

// slotTargets lists the other data nodes. This node keeps WAL for each of them, so that it has what they need after a
// failover (PROTOCOL 12.4). On a standby, End is the position of the primary and of each member that follows the
// present epoch. The others have none, because they may have to give up their WAL. On the primary, End is empty: the
// WAL senders advance the slots.
func (m *Machine) slotTargets() []cluster.SlotTarget {
	var list []cluster.SlotTarget
	for _, mb := range m.st.Members {
		if mb.Inc == m.opt.Self || mb.Witness {
			continue
		}
		at := cluster.SlotTarget{Inc: mb.Inc}
		if p := m.peers.get(mb.Inc); m.present(p) {
			s := p.status
			follows := s.Known && s.Epoch == m.epoch() && (s.Streaming || mb.Inc == m.st.Primary())
			at.Busy = follows || s.Copying
			if follows && !m.isPrimary() {
				at.End = s.Position.LSN
			}
		}
		list = append(list, at)
	}
	if m.opt.Archive {
		list = append(list, cluster.SlotTarget{Archive: true, End: m.archivedUpTo()})
	}
	return list
}

// awaitedSlots chooses the standbys that logical consumers wait for. One that is silent may be frozen.
func (m *Machine) awaitedSlots(st *cluster.State, d cluster.Durability) []string {
	var streaming []cluster.Follower
	for _, inc := range d.Set {
		name := cluster.SyncName(st.NameOf(inc), inc, st.Epoch().Epoch)
		i := slices.IndexFunc(m.pg.Senders, func(s cluster.Sender) bool { return s.App == name && s.State == "streaming" && s.Flush != 0 })
		if i >= 0 && m.present(m.peers.get(inc)) {
			streaming = append(streaming, cluster.Follower{Inc: inc, Flush: m.pg.Senders[i].Flush})
		}
	}
	return cluster.SynchronizedSlots(d.K, streaming, m.slots.awaited)
}

// slotsToCheck are the logical slots that a TaskMaintenance has to check: on a standby the primary's failover slots,
// and on the primary those that some standby lacks. A node that cannot be elected needs none.
func (m *Machine) slotsToCheck(primary bool) (names []string) {
	if !primary {
		if p := m.peers.get(m.st.Primary()); m.present(p) && p.status.Serving && p.status.Epoch == m.epoch() {
			m.slots.failover, m.slots.primaryOnly = p.status.Slots, p.status.Ending
		}
		if !m.st.InSets(m.opt.Self) {
			return nil
		}
		return m.slots.failover
	}
	for _, p := range m.peers {
		if m.present(p) {
			names = append(names, p.status.Unready...)
		}
	}
	return names
}

// recordSlots records the slots that a TaskMaintenance found.
func (m *Machine) recordSlots(primary bool, r Result) {
	s := &m.slots
	s.advice, s.unready, s.logicalDecoding, s.dormant = r.Advice, r.Unready, r.Decoding, r.Dormant
	if !primary {
		return
	}
	s.failover, s.primaryOnly = r.Slots, r.Ending
	s.lost = slices.DeleteFunc(s.lost, func(name string) bool {
		return m.now > s.lostAt+lostSlotAdviceTime || slices.Contains(s.failover, name) || slices.Contains(s.primaryOnly, name)
	})
	if len(s.lost) > 0 && !s.loggedLost {
		s.loggedLost = true
		m.log(true, "logical slots lost", "", strings.Join(s.lost, ", ")+": their consumers have to resynchronize")
	}
}

// recordPromotion records which logical slots of the last primary this one does not have.
func (s *slotState) recordPromotion(now time.Duration) {
	s.lost, s.lostAt = append(slices.Clone(s.primaryOnly), s.unready...), now
	s.failover = slices.DeleteFunc(slices.Clone(s.failover), func(name string) bool { return slices.Contains(s.unready, name) })
	s.primaryOnly, s.unready, s.advice, s.loggedLost = nil, nil, nil, false
}

// addSlotStatus adds the logical slots to a status.
func (m *Machine) addSlotStatus(status *cluster.Status) {
	s := &m.slots
	status.Advice = append(status.Advice, s.advice[:min(maxStatusItems, len(s.advice))]...)
	status.Unready, status.Synced = s.unready, append([]string{}, s.synced...)
	if !m.node.serving {
		return
	}
	status.Slots, status.Ending = s.failover, s.primaryOnly
	if len(s.lost) > 0 {
		status.Advice = append(status.Advice, fmt.Sprintf("logical slots that did not survive the last change of primary: %s. Their consumers have to resynchronize (docs/guides/logical-replication.md)",
			strings.Join(s.lost, ", ")))
	}
}
