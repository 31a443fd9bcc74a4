// SPDX-License-Identifier: Apache-2.0

package agent

// The end of a handover: the primary steps down, the election runs, and an operator who has asked for it gets an answer.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const switchoverAnswerTimeout = 24 * time.Hour

// awaitElection has an operator's request answered when the next primary serves.
func (h *handover) awaitElection(m *Machine, o handoverOrder) {
	*h = handover{handoverOrder: o, phase: handoverElection, epoch: m.epoch(), system: m.st.System, began: m.now}
}

// conclude steps down if there is a reason to, and answers the operator when the next primary serves.
func (h *handover) conclude(m *Machine) {
	continueResignation(m)
	m.decideDataLoss()
	if h.phase != handoverElection {
		return
	}
	if h.successorServes(m) {
		h.phase = handoverNone
		h.answer(m, doneIf(h.result(m)))
		return
	}
	if m.now > h.began+h.electionTimeout(m) {
		h.phase = handoverNone
		h.answer(m, unknown("the election is taking long; see pgquorum status"))
	}
}

// continueResignation steps down until Postgres is known to be dead, and forgets the resignation once an election has begun.
func continueResignation(m *Machine) {
	// down is this primary's reason to give up its epoch, or nil. Its Killed is set once it has done so.
	down := m.node.down
	switch {
	case down == nil:
	case down.Epoch != m.epoch() || !m.isPrimary():
		m.node.down = nil
	case !down.Killed && !m.killing():
		m.stepDown()
	}
}

// successorServes reports whether the primary of a later epoch admits clients. That may be this node again.
func (h *handover) successorServes(m *Machine) bool {
	isElected := m.epoch() > h.epoch && !m.electing()
	servesHere := m.isPrimary() && m.node.serving
	return isElected && (servesHere || m.otherServes())
}

// electionTimeout is how long an operator waits for the next primary, before the answer is that the outcome is unknown.
func (h *handover) electionTimeout(m *Machine) time.Duration {
	hasBegun := m.electing() || m.epoch() > h.epoch
	switch {
	case h.kind == handoverForUpgrade && h.target == m.opt.Self: // the only data node upgrades a copy
		return upgradeCopyTimeout + cluster.UpgradeLimit
	case h.kind == handoverForUpgrade, h.answers(cluster.OpRestore):
		return 3 * cluster.UpgradeLimit
	case h.answers(cluster.OpSwitchover) && hasBegun: // it cannot be taken back, so the operator decides how long to wait
		return switchoverAnswerTimeout
	default:
		return requestTimeout
	}
}

// answers reports whether an operator waits for the result of this command.
func (h *handover) answers(op cluster.Op) bool { return h.request != nil && h.request.Op == op }

// result is the result of an operator's request, once the next primary serves.
func (h *handover) result(m *Machine) (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	switch {
	case h.kind == handoverForUpgrade:
		return m.upgradeAnswer()
	case h.kind == handoverForRestore:
		return m.restoreAnswer()
	// Undo is the rollback of an upgrade or a restore.
	case h.request != nil && h.request.Undo:
		return m.undoAnswer()
	case h.target != 0 && m.st.Primary() != h.target:
		return false, string(m.st.NameOf(h.target)) + " did not take over, and " + msg + ": see pgquorum explain"
	case h.undrained:
		msg += "; " + drainExpired
	}
	if h.copyFailed {
		msg += "; the copy of the unlogged tables has failed, so they are probably empty: see the log of " + string(m.st.NameOf(m.opt.Self))
	}
	return true, msg
}

// answer replies to the operator, if one waits. Later calls do nothing.
func (h *handover) answer(m *Machine, r cluster.Response) {
	if h.request != nil {
		m.answer(h.from, h.request.ID, r)
		h.request = nil
	}
}
