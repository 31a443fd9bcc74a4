// SPDX-License-Identifier: Apache-2.0

package agent

// Before the primary stops for an upgrade, it asks each standby in turn to check its settings with the new version. The
// last one also upgrades a copy of its data (PROTOCOL 20.4). For a restore, the same exchange has one node restore the
// backup (PROTOCOL 25.1). This file has both sides of it, and a primary may be both.
//
// The work can take hours, in which the link may fail and the request or its answer be lost. So the primary asks again
// whenever the link returns. The node knows the request by its id: it lets the work go on, or repeats its answer.

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	dryRunTimeout       = 24 * time.Hour   // a dry run reads all data once, while the cluster keeps serving
	dryRunUnlinkedLimit = 30 * time.Second // how long the node that does it may have no link
)

// order is the request to dryRunNode. Each standby may have settings of its own, but one copy of the data is enough.
func (u *upgradeAttempt) order() cluster.Request {
	r := u.request
	if u.restores() {
		return cluster.Request{ID: r.ID, Op: cluster.OpRestoreBeside, RestoreTo: r.RestoreTo, MayLose: r.MayLose}
	}
	return cluster.Request{ID: r.ID, Op: cluster.OpDryRunUpgrade, SettingsOnly: len(u.next) > 0}
}

// awaitsAnswer reports whether a response is the answer to order.
func (u *upgradeAttempt) awaitsAnswer(from cluster.Incarnation, id uint64) bool {
	return u.phase == upgradeDryRun && u.dryRunNode == from && u.request.ID == id
}

// nextDryRun has the primary ask the next node.
func (m *Machine) nextDryRun() {
	attempt := &m.upgrade.attempt
	attempt.phase = upgradeDryRun
	attempt.dryRunNode, attempt.next = attempt.next[0], attempt.next[1:]
	attempt.unlinkedSince = 0
	if p := m.peers.get(attempt.dryRunNode); p != nil {
		attempt.boot = p.boot
	}
	if len(attempt.next) == 0 && !attempt.restores() {
		m.logInfo(fmt.Sprintf("%s does a dry run of the upgrade on a copy of its data; the cluster keeps serving",
			m.st.NameOf(attempt.dryRunNode)))
	}
	m.askDryRunNode(attempt.order())
}

// askDryRunNode sends a request to the node whose turn it is, which may be this one.
func (m *Machine) askDryRunNode(r cluster.Request) {
	to := m.upgrade.attempt.dryRunNode
	if to == m.opt.Self {
		m.handleDryRun(to, r)
		return
	}
	m.send(to, cluster.Envelope{Request: &r})
}

// watchDryRunNode repeats the request when the link to the node has returned. It returns whether the answer will never
// come, because the node has been away for too long, or its PID 1 has started again.
func (m *Machine) watchDryRunNode() (gone bool) {
	attempt := &m.upgrade.attempt
	p := m.peers.get(attempt.dryRunNode)
	isLinked := p != nil && p.linked()
	wasAway := attempt.unlinkedSince != 0
	awayFor := m.timeCondition(&attempt.unlinkedSince, attempt.dryRunNode != m.opt.Self && !isLinked)
	if attempt.phase != upgradeDryRun {
		return false
	}
	if wasAway && attempt.unlinkedSince == 0 {
		m.askDryRunNode(attempt.order())
	}
	hasRestarted := isLinked && p.boot != attempt.boot
	return hasRestarted || awayFor > dryRunUnlinkedLimit
}

// onDryRunAnswer continues the primary's attempt when the node has answered.
func (m *Machine) onDryRunAnswer(a cluster.Response) {
	attempt := &m.upgrade.attempt
	obstacle := m.whyNotUpgrade() // again, because hours may have passed
	switch {
	case attempt.restores():
		m.onRestoreAnswer(a)
	case !a.OK:
		m.upgradeFailed("the dry run on " + string(m.st.NameOf(attempt.dryRunNode)) + " failed: " + a.Reason())
	case obstacle != "":
		m.upgradeFailed(obstacle)
	case len(attempt.next) > 0:
		m.nextDryRun()
	default:
		m.logInfo("the dry run succeeded: " + a.Msg)
		attempt.phase = upgradeIndexCheck // upgradeStep goes on from there
		attempt.dryRunPassed = true
	}
}

// dryRunProgress describes, for the primary's status, what the node that it has asked is doing.
func (m *Machine) dryRunProgress() string {
	attempt := &m.upgrade.attempt
	name := string(m.st.NameOf(attempt.dryRunNode))
	if len(attempt.next) > 0 {
		return name + " checks its settings"
	}
	text := name + " does a dry run on a copy of its data"
	if p := m.peers.get(attempt.dryRunNode); m.present(p) && p.status.Upgrading != "" {
		return text + "; " + p.status.Upgrading
	}
	if note := m.tasks.dryRunNote(); note != "" { // the primary does it itself
		return text + "; " + note
	}
	return text
}

// handleDryRun takes the primary's request: it tries the upgrade on a copy of this node's data, or restores a backup
// beside that.
func (m *Machine) handleDryRun(from cluster.Incarnation, r cluster.Request) {
	kind := TaskDryRunUpgrade
	if r.Op == cluster.OpRestoreBeside {
		kind = TaskRestore
	}
	isSameRequest := func(t *runningTask) bool { return t.Kind == kind && t.Request.ID == r.ID }
	mayHarmData := kind == TaskRestore && !m.mayReplaceAlternate(from)
	switch {
	case r.Cancel:
		m.cancelBackground(kind)
	case slices.ContainsFunc(m.tasks.background, isSameRequest): // the work goes on, and is answered at its end
	case r.ID != 0 && m.upgrade.dryRunAnswer.ID == r.ID: // it has ended, and the answer was lost
		m.answerDryRun(from, r.ID, m.upgrade.dryRunAnswer)
	case m.tasks.inBackground(kind) || mayHarmData || !m.pg.Running:
		m.cancelBackground(kind) // nobody waits for the work of an earlier request any more
		m.answerDryRun(from, r.ID, refused(string(m.opt.Name)+" is busy: try again"))
	default:
		// Data that an earlier restore has left here is no longer offered in an election.
		m.node.restored = false
		timeline := m.st.FreeTimeline(max(m.node.highestTL, m.node.diskTL))
		m.runTask(Task{Kind: kind, Limit: dryRunTimeout, Peer: from, Request: r, Timeline: timeline})
	}
}

// onDryRunDone answers the primary, and keeps the answer in case that asks again.
func (m *Machine) onDryRunDone(t *runningTask, e Done) {
	a := done(e.Result.Note)
	if e.Err != nil {
		a = failed(e.Err.Error())
	}
	a.ID = t.Request.ID
	m.upgrade.dryRunAnswer = a
	if m.tasks.foreground == nil { // see dryRunNote
		m.tasks.note = ""
	}
	if !t.canceled { // otherwise nobody waits for it
		m.answerDryRun(t.Peer, a.ID, a)
	}
}

// answerDryRun answers the primary, which may be this node.
func (m *Machine) answerDryRun(to cluster.Incarnation, id uint64, a cluster.Response) {
	a.ID = id
	if to == m.opt.Self {
		m.onResponse(to, a)
		return
	}
	m.answer(to, id, a)
}

// dryRunNote returns the progress of a dry run on this node, or "". It shares the note with the foreground task, and so
// is not known while one runs.
func (s *taskState) dryRunNote() string {
	if s.foreground != nil || !s.inBackground(TaskDryRunUpgrade) {
		return ""
	}
	return s.note
}
