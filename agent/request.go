// SPDX-License-Identifier: Apache-2.0

package agent

// An operator may run a command on any node. Those that concern who may write arrive here as a Request; package
// operator executes the others itself. This file passes each request to its job, and carries the answer back.
//
// Many requests can be served only by one node, such as the primary or the raft leader, and are forwarded there. So
// every handler takes `from`, the node on which the operator waits. A handler forwards a request only if that is this
// node, so none goes round in circles while the nodes disagree about their roles.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// requestTimeout is how long a request waits for raft or for this node, before it is answered without a result.
const requestTimeout = 15 * time.Second

const (
	msgNoPrimary      = "no primary is serving: try again"
	msgUnconfirmed    = "no majority of the nodes has confirmed it; it may still take effect: see pgquorum status"
	msgPrimaryDamaged = "the primary's data is damaged, and this node may have the last good copy of those pages: " +
		"see pgquorum status"
)

// requestState is the operators' requests that wait for an answer, unless their job keeps them in its own state.
type requestState struct {
	forwarded []forwardedRequest // wait for another node
}

// pendingRequest is an operator's request that has not been answered yet.
type pendingRequest struct {
	cluster.Request
	from  cluster.Incarnation // the node that gets the answer
	began time.Duration       // from when its timeout counts
	term  uint64              // of the raft leader to which it was last proposed; zero: none
}

// forwardedRequest is a request that this node has forwarded to another one.
type forwardedRequest struct {
	id uint64
	to cluster.Incarnation
}

// handleRequest passes a request to its job.
func (m *Machine) handleRequest(from cluster.Incarnation, r cluster.Request) {
	if m.st == nil {
		m.refuse(from, r, "this node has not joined a cluster yet: pgquorum status shows why")
		return
	}
	if err := m.st.RequireLevel(levelNeededFor(r)); err != nil {
		m.refuse(from, r, err.Error())
		return
	}
	if concernsSchedule(r) {
		m.schedule.handle(from, r)
		return
	}
	// The repair of damaged data may just have begun the very clone or switchover that is requested.
	if joined := m.joinRepair(from, r); joined {
		return
	}
	switch r.Op {
	case cluster.OpVerify:
		m.handleVerify(from, r)
	case cluster.OpRestart:
		m.restart.handle(from, r)
	case cluster.OpReinit:
		m.handleReinit(from, r)
	case cluster.OpRotateKeys:
		m.keys.handle(from, r)
	case cluster.OpSwitchover:
		m.handleSwitchover(from, r)
	case cluster.OpPause, cluster.OpResume:
		m.pause.handle(from, r)
	case cluster.OpAdd, cluster.OpRemove:
		m.membership.handle(from, r)
	case cluster.OpFailover:
		m.handleFailover(from, r)
	case cluster.OpRecover:
		m.recovery.handle(from, r)
	case cluster.OpBackup:
		m.backups.handle(from, r)
	case cluster.OpReindex:
		m.image.handleReindex(from, r)
	case cluster.OpMakeRoom:
		m.handleMakeRoom(from, r)
	case cluster.OpTransaction:
		m.handleXactStatus(from, r)
	case cluster.OpUpgrade, cluster.OpRestore:
		m.handleUpgrade(from, r)
	case cluster.OpDryRunUpgrade, cluster.OpRestoreBeside: // these come from the primary, and not from an operator
		m.handleDryRun(from, r)
	default:
		m.refuse(from, r, "this node does not support the command "+string(r.Op))
	}
}

// concernsSchedule reports whether a request schedules a switchover, or cancels that.
func concernsSchedule(r cluster.Request) bool {
	return r.Op == cluster.OpSwitchover && (r.At != 0 || r.Cancel)
}

// levelNeededFor returns the level from which the entries that a request proposes have an effect (PROTOCOL 2.5.a).
func levelNeededFor(r cluster.Request) int {
	switch {
	case r.Op == cluster.OpAdd, r.Op == cluster.OpRemove:
		return cluster.LevelNames
	case r.Op == cluster.OpUpgrade:
		return cluster.LevelUpgrade
	case r.Op == cluster.OpBackup && r.TakeOver:
		return cluster.LevelClaims
	case r.Op == cluster.OpRestart, r.Op == cluster.OpRotateKeys, concernsSchedule(r):
		return cluster.LevelConfig
	case r.Op == cluster.OpRestore:
		return cluster.LevelRestore
	}
	return 0
}

// The answers, one for each cluster.Outcome.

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

// toConfirm marks an answer that only shows what a command would lose. The operator has to repeat it, and accept that.
func toConfirm(r cluster.Response) cluster.Response {
	r.NeedsConfirmation = true
	return r
}

// answer sends the answer to a request to the node on which it was made.
func (m *Machine) answer(to cluster.Incarnation, id uint64, r cluster.Response) {
	r.ID = id
	switch to {
	case nobody: // a scheduled switchover
		m.schedule.onAnswer(r)
	case m.opt.Self:
		m.emit(Answer{Response: r})
	default:
		m.send(to, cluster.Envelope{Response: &r})
	}
}

func (m *Machine) refuse(from cluster.Incarnation, r cluster.Request, why string) {
	m.answer(from, r.ID, refused(why))
}

// forward passes on a request that was made on this node. The answer arrives in onResponse.
func (m *Machine) forward(to cluster.Incarnation, r cluster.Request) {
	m.requests.forwarded = append(m.requests.forwarded, forwardedRequest{r.ID, to})
	m.send(to, cluster.Envelope{Request: &r})
}

// forwardToPrimary forwards a request to the primary, if it was made on this node and another one is the primary.
func (m *Machine) forwardToPrimary(from cluster.Incarnation, r cluster.Request) (forwarded bool) {
	p := m.peers.get(m.st.Primary())
	reachable := !m.electing() && p != nil && p.linked()
	if from != m.opt.Self || !reachable {
		return false
	}
	m.forward(p.inc, r)
	return true
}

// failForwarded answers the requests that were forwarded to a peer that has exited.
func (m *Machine) failForwarded(p *peer) {
	m.requests.forwarded = slices.DeleteFunc(m.requests.forwarded, func(f forwardedRequest) bool {
		if f.to != p.inc {
			return false
		}
		m.answer(m.opt.Self, f.id, unknown(string(p.name)+" exited before it could answer: see pgquorum status"))
		return true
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
