// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	slotListWait = 2 * time.Second  // for a fresh list of the logical slots; after that the last one counts
	slotSyncWait = 10 * time.Second // for the target to synchronize them

	loseSlotsHint = "To give them up, drop them or run pgquorum switchover --may-lose-slots"
)

// keepsSlots reports whether the switchover is one that must not cost a logical slot.
func (h *switchoverState) keepsSlots() bool {
	if h.request == nil {
		return h.why == damageReason
	}
	return !h.upgrade && !h.restores() && !h.request.MayLoseSlots
}

// relistSlots has the switchover that begins wait for a fresh list of the logical slots: one may be new.
func (m *Machine) relistSlots() {
	if m.switchover.requestedAt = m.now; m.slots.logicalDecoding {
		m.maintenance.startedAt = 0
		m.startMaintenance()
	}
}

// surviveOn reports whether a standby has all logical slots of this primary.
func (s *slotState) surviveOn(standby *cluster.Status) bool {
	return len(s.primaryOnly) == 0 && len(unsynchronized(s.failover, standby)) == 0
}

// slotsAllowSwitchover reports whether a switchover may stop Postgres without destroying a logical slot
// (PROTOCOL 10.1.g). If it may not, the switchover waits, or has been refused.
func (m *Machine) slotsAllowSwitchover(target *peer) bool {
	h, s := &m.switchover, &m.slots
	if !h.keepsSlots() || !s.logicalDecoding || m.stop.begun {
		return true
	}
	missing := unsynchronized(s.failover, target.status)
	switch {
	case s.listedAt < h.requestedAt && m.now < h.requestedAt+slotListWait:
	case len(s.primaryOnly) > 0:
		m.refuseSwitchover("these logical slots exist only on the primary, and would be lost: " + strings.Join(s.primaryOnly, ", ") +
			". pgquorum status shows how to keep them. " + loseSlotsHint)
		return false
	case len(missing) == 0:
		return true
	case m.now > h.requestedAt+slotSyncWait:
		m.refuseSwitchover(string(target.name) + " has not synchronized these logical slots yet, and they would be lost: " + strings.Join(missing, ", ") +
			". Let their consumers confirm newer changes, and try again. " + loseSlotsHint)
		return false
	}
	m.startMaintenance()
	h.phase, h.began = switchoverCatchUp, m.now // clients need not wait meanwhile, and the other steps keep their time
	return false
}

// unsynchronized are those of the primary's failover slots of which a standby has no usable copy.
func unsynchronized(slots []string, standby *cluster.Status) []string {
	return slices.DeleteFunc(slices.Clone(slots), func(name string) bool {
		if standby.Synced == nil { // 0.1.0 names only what it lacks
			return !slices.Contains(standby.Unready, name)
		}
		return slices.Contains(standby.Synced, name)
	})
}

func (m *Machine) refuseSwitchover(why string) {
	m.switchover.phase = switchoverNone
	m.log(true, "switchover refused", "", why)
	m.answerSwitchover(refused(why))
}
