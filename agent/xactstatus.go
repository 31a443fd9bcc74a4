// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	xactStatusTimeout = 3 * time.Second
	msgXactLookupBusy = "another transaction is being looked up: try again"
)

// handleXactStatus finds out whether a transaction was committed. Only a serving primary can know; any other node
// forwards the request. Unauthenticated clients may ask (PROTOCOL 17.5).
func (m *Machine) handleXactStatus(from cluster.Incarnation, r cluster.Request) {
	id, err := cluster.ParseTransactionID(r.Transaction)
	switch {
	case err != nil:
		m.answer(from, r.ID, failed(err.Error()))
	case slices.ContainsFunc(m.tasks.background, func(r *runningTask) bool { return r.Kind == TaskXactStatus && r.Peer == from }):
		m.answer(from, r.ID, unknown(msgXactLookupBusy))
	case m.serves() && !m.handover.active():
		m.runTask(Task{Kind: TaskXactStatus, Limit: xactStatusTimeout, Peer: from, Request: r, Transaction: id})
	case m.forwardToPrimary(from, r):
	default:
		m.answer(from, r.ID, unknown(msgNoPrimary))
	}
}

// onXactStatusDone answers the request. What a primary has read counts only if it still serves the same epoch: the next
// one may have another history (PROTOCOL 17.4).
func (m *Machine) onXactStatusDone(t *runningTask, e Done) {
	f := e.Result.Fate
	switch {
	case !m.serves() || t.Epoch != m.epoch():
		f = cluster.XactStatus{Why: msgNoPrimary}
	case e.Err != nil: // the error itself goes only to the log
		f = cluster.XactStatus{Why: "the lookup failed on the primary (see its log): try again"}
	}
	answer := unknown
	if f.Known {
		answer = done
	}
	m.answer(t.Peer, t.Request.ID, answer(f.String()))
}
