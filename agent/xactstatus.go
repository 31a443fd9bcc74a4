// SPDX-License-Identifier: Apache-2.0

package agent

// A client that loses its connection during COMMIT does not know the outcome. If it has taken an id for its transaction
// before, it can ask any node afterwards. The answer is in the WAL of the serving primary, so the request is forwarded
// there, and a TaskXactStatus looks it up (PROTOCOL 17).

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	xactStatusTimeout = 3 * time.Second
	msgXactLookupBusy = "another transaction is being looked up: try again"
)

// handleXactStatus starts the lookup on a serving primary, or forwards the request.
func (m *Machine) handleXactStatus(from cluster.Incarnation, r cluster.Request) {
	id, err := cluster.ParseTransactionID(r.Transaction)
	if err != nil {
		m.answer(from, r.ID, failed(err.Error()))
		return
	}
	// Unauthenticated clients may ask, so each node gets only one lookup at a time (PROTOCOL 17.5).
	isForSameNode := func(t *runningTask) bool { return t.Kind == TaskXactStatus && t.Peer == from }
	if slices.ContainsFunc(m.tasks.background, isForSameNode) {
		m.answer(from, r.ID, unknown(msgXactLookupBusy))
		return
	}
	if m.serves() && !m.handover.active() {
		m.runTask(Task{Kind: TaskXactStatus, Limit: xactStatusTimeout, Peer: from, Request: r, Transaction: id})
		return
	}
	if forwarded := m.forwardToPrimary(from, r); !forwarded {
		m.answer(from, r.ID, unknown(msgNoPrimary))
	}
}

// onXactStatusDone answers the request. What a primary has read counts only if it still serves the same epoch: the next
// one may have another history (PROTOCOL 17.4).
func (m *Machine) onXactStatusDone(t *runningTask, e Done) {
	status := e.Result.Fate
	switch {
	case !m.serves() || t.Epoch != m.epoch():
		status = cluster.XactStatus{Why: msgNoPrimary}
	case e.Err != nil: // the error itself goes only to the log
		status = cluster.XactStatus{Why: "the lookup failed on the primary (see its log): try again"}
	}
	answer := unknown(status.String())
	if status.Known {
		answer = done(status.String())
	}
	m.answer(t.Peer, t.Request.ID, answer)
}
