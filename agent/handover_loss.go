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

// losses are what a change of primary gives up, because standbys do not have it.
type losses uint8

const (
	lossOfSlots    losses = 1 << iota // logical slots
	lossOfUnlogged                    // the contents of unlogged relations, if they cannot be copied in time
	lossOfIndexes                     // those of an extension that writes no WAL
	lossOfCommits                     // those that wait for no standby, if the primary is not shut down

	anyLoss = lossOfSlots | lossOfUnlogged | lossOfIndexes | lossOfCommits
)

func (l losses) include(other losses) bool { return l&other != 0 }

// objection words why a handover is left to an operator, and the command that accepts the losses (PROTOCOL 24.5.a).
func (l losses) objection() (why, command string) {
	command = "pgquorum switchover"
	if l == lossOfCommits {
		return "A failover could lose commits that wait for no standby, so nothing is changed. To keep them, run `" + command + "`", command
	}
	if l.include(lossOfSlots) {
		command += " --may-lose-slots"
	}
	if l.include(lossOfUnlogged) {
		command += " --may-lose-unlogged"
	}
	effects := (l &^ lossOfCommits).effects() // a switchover keeps the commits
	return "A switchover would " + effects + ", so nothing is changed. To accept that, run `" + command + "`", command
}

// objectionToFailover is the objection of a primary from which no standby streams, so that there can be no switchover.
func (l losses) objectionToFailover() (why, command string) {
	command = "pgquorum failover"
	return "A failover would " + l.effects() + ", so nothing is changed. To accept that, run `" + command + "`", command
}

func (l losses) effects() string {
	var effects []string
	if l.include(lossOfSlots) {
		effects = append(effects, "lose logical slots")
	}
	if l.include(lossOfUnlogged) {
		effects = append(effects, "reset unlogged tables and sequences")
	}
	if l.include(lossOfIndexes) {
		effects = append(effects, "lose any indexes that standbys lack")
	}
	if l.include(lossOfCommits) {
		effects = append(effects, "lose any commits that waited for no standby")
	}
	return strings.Join(effects, ", and ")
}

// cheapestSuccessor returns the standby that fits and whose takeover loses least, or zero, and what it loses.
func (m *Machine) cheapestSuccessor(kind handoverKind, fits func(*peer) bool) (target cluster.Incarnation, l losses) {
	l = m.lossesWithAnySuccessor(kind)
	target = m.successor(func(p *peer) bool { return fits(p) && m.slots.surviveOn(p.status) })
	if target != 0 {
		return target, l
	}
	return m.successor(fits), l | lossOfSlots
}

// lossesWithAnySuccessor returns what a kind of handover would lose, whichever standby takes over.
func (m *Machine) lossesWithAnySuccessor(kind handoverKind) (l losses) {
	if handoverPolicies[kind].avoids.include(lossOfUnlogged) && m.now < m.node.unloggedStayUntil {
		l |= lossOfUnlogged
	}
	if len(m.image.notReplicated) > 0 {
		l |= lossOfIndexes
	}
	// An abrupt kind kills Postgres, so the standbys may lack commits that did not wait for them: all in async mode, or
	// those of a role, database or function that lowers synchronous_commit.
	if handoverPolicies[kind].abrupt && (m.st.Async() || m.image.weakCommitSettings > 0) {
		l |= lossOfCommits
	}
	return l
}

// surviveOn reports whether a standby has all logical slots of this primary.
func (s *slotState) surviveOn(standby *cluster.Status) bool {
	return len(s.primaryOnly) == 0 && len(unsynchronized(s.failover, standby)) == 0
}

// slotsAllow reports whether a switchover may stop Postgres without destroying a logical slot
// (PROTOCOL 10.1.g). If it may not, the switchover waits, or has been refused.
func (h *handover) slotsAllow(m *Machine, target *peer) bool {
	s := &m.slots
	if !h.avoids(lossOfSlots) || !s.logicalDecoding || m.stop.begun {
		return true
	}
	missing := unsynchronized(s.failover, target.status)
	awaitsList := s.listedAt < h.orderedAt && m.now < h.orderedAt+slotListWait
	switch {
	case awaitsList: // a slot may have been created since the last one
	// Only failover slots are copied to standbys. The others can never be on the target, so waiting would not help.
	case len(s.primaryOnly) > 0:
		h.refuse(m, "these logical slots exist only on the primary, and would be lost: "+strings.Join(s.primaryOnly, ", ")+
			". pgquorum status shows why. "+loseSlotsHint)
		return false
	case len(missing) == 0:
		return true
	case m.now > h.orderedAt+slotSyncWait:
		h.refuse(m, string(target.name)+" has not synchronized these logical slots yet, and they would be lost: "+strings.Join(missing, ", ")+
			". Let their consumers confirm newer changes, and try again. "+loseSlotsHint)
		return false
	}
	m.startMaintenance()                      // it lists the slots
	h.phase, h.began = handoverCatchUp, m.now // clients need not wait meanwhile, and the other steps keep their time
	return false
}

// unsynchronized are those of the primary's failover slots of which a standby has no usable copy.
func unsynchronized(slots []string, standby *cluster.Status) []string {
	return slices.DeleteFunc(slices.Clone(slots), func(name string) bool { return slices.Contains(standby.Synced, name) })
}

// refuse ends a switchover that the operator has to allow first. Nothing was stopped.
func (h *handover) refuse(m *Machine, why string) {
	h.phase = handoverNone
	m.log(true, "switchover refused", "", why)
	h.answer(m, refused(why))
}
