// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum reinit NODE` has a standby cloned again, for example because an operator distrusts its data. The request
// goes to that standby, which checks that the cluster can do without it meanwhile. It then only sets a flag, and the
// node table starts the clone. The old data stays until the clone streams (PROTOCOL 8.11).

import "github.com/pgquorum/pgquorum/cluster"

// handleReinit forwards the request to its target, or carries it out there.
func (m *Machine) handleReinit(from cluster.Incarnation, r cluster.Request) {
	name := string(r.Target)
	mb := m.st.MemberNamed(r.Target)
	switch {
	case mb == nil || mb.Witness:
		m.refuse(from, r, name+" is not a member of this cluster that runs Postgres")
	case mb.Inc == m.st.Primary():
		m.refuse(from, r, name+" is the primary: run pgquorum switchover first")
	case mb.Inc == m.opt.Self:
		m.beginReinit(from, r)
	case from == m.opt.Self && m.present(m.peers.get(mb.Inc)):
		m.forward(mb.Inc, r)
	default:
		m.refuse(from, r, name+" is not reachable")
	}
}

func (m *Machine) beginReinit(from cluster.Incarnation, r cluster.Request) {
	if why := m.whyNotReinit(r); why != "" {
		m.refuse(from, r, why)
		return
	}
	m.node.reinit = true
	m.node.retryAt = 0
	if m.tasks.inForeground(TaskStartStandby) { // it may never finish
		m.killPostgres()
	}
	msg := string(r.Target) + " is being cloned again, and keeps its old data at least until the clone streams"
	m.answer(from, r.ID, done(msg))
}

// whyNotReinit returns why this standby must not be cloned now, or "".
func (m *Machine) whyNotReinit(r cluster.Request) string {
	name := string(m.opt.Name)
	switch {
	case m.opt.Rejoin.NoClone:
		return "PGQUORUM_REJOIN does not allow a clone on " + name
	case m.tasks.inForeground(TaskClone):
		return name + " is being cloned already"
	// decision is the last one of the node table, the rules that decide about this Postgres. Trouble means that it has
	// found something for an operator to fix.
	case m.decision.Trouble || !m.registered():
		return name + " cannot be cloned now: " + m.decision.Why
	case !m.present(m.rewindSource()):
		return "there is no primary to clone"
	case m.primaryToClone() == nil:
		return msgPrimaryDamaged

	// The operator may accept these.
	case !r.MayStopWrites && !m.leaderView().CommitsContinueWithout(m.opt.Self):
		return "commits would wait until " + name + " is cloned, because another standby does not stream: " +
			"bring that one back first, or add --may-stop-writes"
	case !r.MayStopWrites && m.leaderView().CommitsNeed(m.opt.Self):
		return "commits would wait while " + name + " is cloned, because the cluster has no standby to spare: " +
			"add --may-stop-writes to accept that"
	case !r.MayLose && !m.pg.Streaming && m.mayBeAheadOfPrimary():
		return "the data of " + name + " may have commits that no other node has: copy its volume if you want them " +
			"(docs/guides/troubleshooting.md#inspect-an-old-volume), and add --may-lose-commits"
	}
	return ""
}
