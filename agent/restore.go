// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum restore` takes a running cluster back to an earlier time (PROTOCOL 25). It shares most of its steps with a
// major upgrade (upgrade.go), because both replace the data of all nodes and keep the old data for a rollback:
//
//  1. The primary begins an upgradeAttempt. In place of a dry run, it asks the best standby, or else itself, to restore
//     the backup as the alternate data directory, beside the one in use. Clients keep working meanwhile.
//  2. The primary stops, with that node as its target. The election begins an epoch with the restored data.
//  3. The other nodes clone that. The old primary keeps its data until `pgquorum restore --finish`.
//
// Without --may-lose-commits, the first step only finds out what would be lost, and nothing follows.

import (
	"cmp"
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/shellword"
)

// beginRestore takes the first step, on the serving primary.
func (m *Machine) beginRestore(from cluster.Incarnation, r cluster.Request) {
	if why := cmp.Or(m.changeUnderWay(ignoredByNewRestore).inProgress(), m.whyNotReplaceData()); why != "" {
		m.refuse(from, r, why)
		return
	}
	standby, _ := m.chooseTarget("")
	restorer := cmp.Or(standby, m.opt.Self)
	m.upgrade.attempt = upgradeAttempt{
		request: &pendingRequest{Request: r, from: from, began: m.now},
		next:    []cluster.Incarnation{restorer},
	}
	m.status.expedite()
	m.nextDryRun()
}

// onRestoreAnswer continues on the primary when the node has restored the data, or has planned that.
func (m *Machine) onRestoreAnswer(a cluster.Response) {
	r, restorer := m.upgrade.attempt.request, m.upgrade.attempt.dryRunNode
	obstacle := m.whyNotStopForAttempt()
	switch {
	case !a.OK:
		m.upgradeFailed(a.Reason())
	case !r.MayLose:
		m.upgrade.attempt = upgradeAttempt{}
		plan := fmt.Sprintf("%s\n%s restores the data while clients keep working. Then all sessions end, "+
			"and it has the only copy until the others have cloned it. %s keeps the present data for --undo.\n"+
			"Nothing was done yet. To do it: pgquorum restore --at %s --may-lose-commits",
			a.Msg, m.st.NameOf(restorer), m.opt.Name, shellword.Quote(r.RestoreTo))
		m.answer(r.from, r.ID, toConfirm(done(plan)))
	case obstacle != "":
		m.upgradeFailed(obstacle)
	default:
		m.upgrade.attempt = upgradeAttempt{}
		m.handover.begin(m, handoverOrder{kind: handoverForRestore, target: restorer, request: &r.Request, from: r.from})
	}
}

// mayReplaceAlternate reports whether a restore may begin here, which first deletes the alternate data directory. The
// request may be late, and the cluster's data may have been replaced since: that directory may then be the rollback
// copy, or the new data.
func (m *Machine) mayReplaceAlternate(from cluster.Incarnation) bool {
	isFromPrimary := from == m.st.Primary() && m.st.Phase == cluster.PhasePromoted
	mayBeNeeded := m.hasRollbackData() || m.outdated()
	return isFromPrimary && !mayBeNeeded && !m.tasks.inBackground(TaskDropAlternate)
}

// onRestoreDone records the restored data as the alternate data directory, and answers the primary. The data of a
// cancelled task is recorded only so that it is deleted, and is offered in no election.
func (m *Machine) onRestoreDone(t *runningTask, e Done) {
	if e.Err == nil && t.Request.MayLose {
		m.node.alternate = e.Result.Beside
		m.node.restored = !t.canceled
	}
	m.upgrade.restoreNote = ""
	m.onDryRunDone(t, e)
}

// restoreInProgress reports whether the primary may still switch to restored data, which must be kept until then
// (PROTOCOL 25.3).
func (m *Machine) restoreInProgress() bool {
	p := m.peers.get(m.st.Primary())
	primaryReportsOne := p != nil && p.status != nil && p.status.Restoring != ""
	return primaryReportsOne || m.restoreProgress() != ""
}

// restoreProgress describes the restore that this node leads, or its own part in one. Otherwise it returns "".
func (m *Machine) restoreProgress() string {
	attempt := &m.upgrade.attempt
	restorer := m.peers.get(attempt.dryRunNode)
	switch {
	case m.tasks.inBackground(TaskRestore):
		return string(m.opt.Name) + ": " + cmp.Or(m.upgrade.restoreNote, "reading the backups")
	case attempt.restores() && m.present(restorer) && restorer.status.Restoring != "":
		return restorer.status.Restoring
	case attempt.restores():
		return "waiting for " + string(m.st.NameOf(attempt.dryRunNode))
	case m.handover.kind == handoverForRestore && m.handover.ends(m.epoch()):
		return "switching to the restored data"
	}
	return ""
}

// restoreAnswer tells the operator which data the next primary serves. Restored data has a new system identifier.
func (m *Machine) restoreAnswer() (ok bool, msg string) {
	name := string(m.st.NameOf(m.st.Primary()))
	if m.st.System == m.handover.system {
		return false, "the data is unchanged, and " + name +
			" serves: the restore was interrupted or undone: see pgquorum explain"
	}
	msg = "the data is restored, and " + name + " is the primary"
	if rollback := m.st.WayBack; rollback != nil {
		msg += fmt.Sprintf(". %s keeps the old data: `pgquorum restore --undo` goes back to it, "+
			"`pgquorum restore --finish` deletes it", m.st.NameOf(rollback.Keeper))
	}
	return true, msg
}
