// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// requestTimeout is how long an operator waits for an answer.
const requestTimeout = 15 * time.Second

const (
	msgNoPrimary      = "no primary is serving: try again"
	msgPrimaryDamaged = "the primary's data is damaged, and this node may have the last good copy of those pages: see pgquorum status"
	msgUnconfirmed    = "no majority of the nodes has confirmed it; it may still take effect: see pgquorum status"
)

// requestState is the operators' requests that wait for an answer, unless their job keeps them in its own state.
type requestState struct {
	forwarded []forwardedRequest
	pauses    []*pendingRequest
	recovery  *pendingRequest // waits until this node knows its end of WAL
}

// pendingRequest is an operator's request that has not been answered yet.
type pendingRequest struct {
	cluster.Request
	from  cluster.Incarnation
	began time.Duration
	term  uint64 // of the raft leader to which it was last proposed
}

// forwardedRequest is a request that this node has forwarded to another one.
type forwardedRequest struct {
	id uint64
	to cluster.Incarnation
}

// handleRequest dispatches an operator's request. Package operator executes those that do not concern who may write.
func (m *Machine) handleRequest(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st == nil:
		m.refuse(from, r, "this node has not joined a cluster yet: pgquorum status shows why")
	case r.Op == cluster.OpSwitchover && (r.At != 0 || r.Cancel):
		m.handleSchedule(from, r)
	case m.joinRepair(from, r):
	case r.Op == cluster.OpVerify:
		m.handleVerify(from, r)
	case r.Op == cluster.OpRestart:
		m.handleRestart(from, r)
	case r.Op == cluster.OpReinit:
		m.handleReinit(from, r)
	case r.Op == cluster.OpRotateKeys:
		m.handleRotateKeys(from, r)
	case r.Op == cluster.OpSwitchover:
		m.handleSwitchover(from, r)
	case r.Op == cluster.OpPause, r.Op == cluster.OpResume:
		m.requests.pauses = append(m.requests.pauses, &pendingRequest{Request: r, from: from, began: m.now})
	case r.Op == cluster.OpAdd, r.Op == cluster.OpRemove:
		m.handleMemberChange(from, r)
	case r.Op == cluster.OpFailover:
		m.handleFailover(from, r)
	case r.Op == cluster.OpRecover && m.requests.recovery != nil:
		m.refuse(from, r, "another recover command is in progress")
	case r.Op == cluster.OpRecover:
		m.requests.recovery = &pendingRequest{Request: r, from: from, began: m.now}
	case r.Op == cluster.OpBackup:
		m.handleBackup(from, r)
	case r.Op == cluster.OpReindex:
		m.handleReindex(from, r)
	case r.Op == cluster.OpMakeRoom:
		m.handleMakeRoom(from, r)
	case r.Op == cluster.OpTransaction:
		m.handleXactStatus(from, r)
	case r.Op == cluster.OpUpgrade, r.Op == cluster.OpRestore:
		m.handleUpgrade(from, r)
	case r.Op == cluster.OpDryRunUpgrade, r.Op == cluster.OpRestoreBeside:
		m.handleDryRun(from, r)
	default:
		m.refuse(from, r, "this node does not support the command "+string(r.Op))
	}
}

func done(msg string) cluster.Response    { return cluster.OutcomeDone.Response(msg) }
func refused(why string) cluster.Response { return cluster.OutcomeRefused.Response(why) }
func failed(why string) cluster.Response  { return cluster.OutcomeFailed.Response(why) }
func unknown(why string) cluster.Response { return cluster.OutcomeUnknown.Response(why) }

func doneIf(ok bool, msg string) cluster.Response {
	if ok {
		return done(msg)
	}
	return failed(msg)
}

func toConfirm(r cluster.Response) cluster.Response {
	r.NeedsConfirmation = true
	return r
}

func (m *Machine) answer(to cluster.Incarnation, id uint64, r cluster.Response) {
	r.ID = id
	switch to {
	case nobody:
		m.onScheduledAnswer(r)
	case m.opt.Self:
		m.emit(Answer{Response: r})
	default:
		m.send(to, cluster.Envelope{Response: &r})
	}
}

func (m *Machine) refuse(from cluster.Incarnation, r cluster.Request, why string) {
	m.answer(from, r.ID, refused(why))
}

func (m *Machine) forward(to cluster.Incarnation, r cluster.Request) {
	m.requests.forwarded = append(m.requests.forwarded, forwardedRequest{r.ID, to})
	m.send(to, cluster.Envelope{Request: &r})
}

// forwardToPrimary forwards a request made on this node to the primary, and reports whether it could. A request is
// forwarded at most once.
func (m *Machine) forwardToPrimary(from cluster.Incarnation, r cluster.Request) bool {
	p := m.peers.get(m.st.Primary())
	if from != m.opt.Self || m.electing() || p == nil || !p.linked() {
		return false
	}
	m.forward(p.inc, r)
	return true
}

// failForwarded answers the requests that were forwarded to a peer that has exited.
func (m *Machine) failForwarded(p *peer) {
	m.requests.forwarded = slices.DeleteFunc(m.requests.forwarded, func(o forwardedRequest) bool {
		if o.to == p.inc {
			m.answer(m.opt.Self, o.id, unknown(string(p.name)+" exited before it could answer: see pgquorum status"))
		}
		return o.to == p.inc
	})
}

// onResponse passes a peer's answer on to the operator, unless it is one that an upgrade or a restore waits for.
func (m *Machine) onResponse(from cluster.Incarnation, a cluster.Response) {
	m.requests.forwarded = slices.DeleteFunc(m.requests.forwarded, func(f forwardedRequest) bool {
		return f.id == a.ID && f.to == from
	})
	if m.upgrade.attempt.awaitsAnswer(from, a.ID) {
		m.onDryRunAnswer(a)
		return
	}
	m.emit(Answer{Response: a})
}
