// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// The restore of a running cluster (PROTOCOL 25). The primary leads it as an upgradeAttempt, in which the standby
// restores a backup in place of a dry run.

// beginRestore has one node restore the backup beside its data. Without MayLose, that node only says what would be lost.
func (m *Machine) beginRestore(from cluster.Incarnation, r cluster.Request) {
	if why := cmp.Or(m.whyBusy(), m.whyNotReplaceData()); why != "" {
		m.refuse(from, r, why)
		return
	}
	standby, _ := m.chooseTarget("")
	m.upgrade.attempt = upgradeAttempt{request: &pendingRequest{Request: r, from: from, began: m.now}, next: []cluster.Incarnation{cmp.Or(standby, m.opt.Self)}}
	m.status.expedite()
	m.nextDryRun()
}

// onRestoreAnswer continues when the node has restored the data, or has planned that.
func (m *Machine) onRestoreAnswer(a cluster.Response) {
	o, by := m.upgrade.attempt.request, m.upgrade.attempt.dryRunNode
	switch {
	case !a.OK:
		m.upgradeFailed(a.Reason())
	case !o.MayLose:
		m.upgrade.attempt = upgradeAttempt{}
		m.answer(o.from, o.ID, toConfirm(done(fmt.Sprintf("%s\n%s restores the data while clients keep working. Then all sessions end, "+
			"and it has the only copy until the others have cloned it. %s keeps the present data for --undo.\n"+
			"Nothing was done yet. To do it: pgquorum restore --at %s --may-lose-commits", a.Msg, m.st.NameOf(by), m.opt.Name, shellWord(o.RestoreTo)))))
	case !m.serves() || m.stop.begun || m.handover.active():
		m.upgradeFailed("the primary is changing")
	default:
		m.upgrade.attempt = upgradeAttempt{}
		m.handover.begin(m, handoverOrder{kind: handoverForRestore, target: by, request: &o.Request, from: o.from})
	}
}

var plainWord = regexp.MustCompile(`^[\w@:/.+-]+$`)

func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// mayReplaceAlternate reports whether a restore may begin here. A late request must not delete a rollback copy.
func (m *Machine) mayReplaceAlternate(from cluster.Incarnation) bool {
	return from == m.st.Primary() && m.st.Phase == cluster.PhasePromoted && !m.hasRollbackData() && !m.outdated() && !m.tasks.inBackground(TaskDropAlternate)
}

// onRestoreDone records the restored data as the alternate data directory, and answers the primary.
func (m *Machine) onRestoreDone(t *runningTask, e Done) {
	if e.Err == nil && t.Request.MayLose {
		m.node.alternate, m.node.restored = e.Result.Beside, !t.canceled
	}
	m.upgrade.restoreNote = ""
	m.onDryRunDone(t, e)
}

// restoreInProgress reports whether the primary may still switch to the data that this node restores (PROTOCOL 25.3).
func (m *Machine) restoreInProgress() bool {
	p := m.peers.get(m.st.Primary())
	return m.restoreProgress() != "" || (p != nil && p.status != nil && p.status.Restoring != "")
}

// restoreProgress describes the restore that this node leads, or its own part in one. Otherwise it returns "".
func (m *Machine) restoreProgress() string {
	u, h := &m.upgrade.attempt, &m.handover
	switch p := m.peers.get(u.dryRunNode); {
	case m.tasks.inBackground(TaskRestore):
		return string(m.opt.Name) + ": " + cmp.Or(m.upgrade.restoreNote, "reading the backups")
	case u.restores() && m.present(p) && p.status.Restoring != "":
		return p.status.Restoring
	case u.restores():
		return "waiting for " + string(m.st.NameOf(u.dryRunNode))
	case h.kind == handoverForRestore && h.ends(m.epoch()):
		return "switching to the restored data"
	}
	return ""
}

// restoreAnswer tells the operator which data serves.
func (m *Machine) restoreAnswer() (ok bool, msg string) {
	name := string(m.st.NameOf(m.st.Primary()))
	if m.st.System == m.handover.system {
		return false, "the data is unchanged, and " + name + " serves: the restore was interrupted or undone: see pgquorum explain"
	}
	msg = "the data is restored, and " + name + " is the primary"
	if b := m.st.WayBack; b != nil {
		msg += fmt.Sprintf(". %s keeps the old data: `pgquorum restore --undo` goes back to it, `pgquorum restore --finish` deletes it", m.st.NameOf(b.Keeper))
	}
	return true, msg
}
