// SPDX-License-Identifier: Apache-2.0

package agent

// Standbys lack the contents of unlogged tables and sequences, so a handover copies them (PROTOCOL 10.11). Only a shutdown
// leaves them complete, and clients wait for the copy. So it has two steps:
//
//  1. With the checkpoint, a trial finds out whether the target would accept the copy, and how long that would take. If it
//     costs too much, the kinds that can wait are called off, and the others go on without it.
//  2. After the shutdown, the primary sends the files. Then it resigns, also if that has failed.

import (
	"fmt"
	"math"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

const (
	// How long a copy may be expected to pause writes.
	shortCopy = 5 * time.Second
	longCopy  = 30 * time.Second // if the primary has to go, and nobody can be asked

	copyMargin = 3 // a copy that has begun may take so many times as long as expected, and at least longCopy

	copyTrialRepeat = 10 * time.Minute // after a trial has called a handover off, the next that nobody has requested waits so long
)

// CopyTrial is what a copy of the unlogged relations to the target would cost. It is zero if there are none.
type CopyTrial struct {
	Bytes    int64
	Takes    time.Duration
	Obstacle string // why the target would not get it
}

// unloggedState lasts for an epoch.
type unloggedState struct {
	unloggedStayUntil time.Duration // until then, the unlogged relations count as impossible to copy
}

// copiesUnlogged reports whether this handover has another node to which it copies them.
func (h *handover) copiesUnlogged(m *Machine) bool {
	return h.policy().copyFor > 0 && h.target != m.opt.Self
}

// allowedCopy is the longest expected pause for which a copy is made.
func (h *handover) allowedCopy(m *Machine) time.Duration {
	switch {
	case m.stop.begun: // the container's grace period would end a longer one
		return max(shortCopy, m.opt.StopTimeout)
	case h.request != nil && h.request.MayPause:
		return math.MaxInt64
	}
	return h.policy().copyFor
}

// acceptsCopyTrial reports whether the handover goes on after its trial. Otherwise it has been called off.
func (h *handover) acceptsCopyTrial(m *Machine, trial CopyTrial) bool {
	h.copyTrial = trial
	var why, remedy string
	target := string(m.st.NameOf(h.target))
	switch {
	case trial.Obstacle != "":
		why = "the unlogged tables cannot be copied to " + target + ": " + trial.Obstacle
		remedy = ". Mend that, or name another target"
	case trial.Takes > h.allowedCopy(m):
		why = fmt.Sprintf("copying the unlogged tables (%s) to %s would pause writes for about %.0f s",
			bytesize.Format(trial.Bytes), target, trial.Takes.Seconds())
		remedy = ". To accept that, run pgquorum switchover --may-pause"
	default:
		return true
	}
	if !h.avoids(lossOfUnlogged) || m.stop.begun {
		m.log(true, "unlogged tables may be emptied", "", why)
		return true
	}
	m.node.unloggedStayUntil = m.now + copyTrialRepeat
	if h.kind == handoverForRestart {
		h.phase = handoverNone
		m.logInfo("the primary stays, because " + why)
		return false
	}
	h.refuse(m, why+remedy+". To have them emptied, run pgquorum switchover --may-lose-unlogged")
	return false
}

// beginCopy follows a shutdown that has left unlogged relations. It reports whether the copy has begun.
func (h *handover) beginCopy(m *Machine) bool {
	isCalledOff := h.phase != handoverStopping
	if isCalledOff || !h.copiesUnlogged(m) || h.copyTrial.Takes > h.allowedCopy(m) {
		return false
	}
	t := Task{Kind: TaskCopyUnlogged, Limit: max(longCopy, copyMargin*h.copyTrial.Takes), Receivers: []cluster.Incarnation{h.target}}
	if h.copyTrial.Obstacle != "" { // it may have passed
		t.Limit = shortCopy
	}
	if h.kind == handoverForUpgrade { // if that fails, any of them may take over with the old data
		for _, p := range m.presentDataNodes() {
			if p.inc != h.target && p.status.Eligible {
				t.Receivers = append(t.Receivers, p.inc)
			}
		}
	}
	h.began = m.now
	m.runTask(t)
	return true
}

// onCopyEnded resigns, unless an election has begun meanwhile.
func (h *handover) onCopyEnded(m *Machine) {
	if h.phase == handoverStopping {
		h.began = m.now
		h.resign(m, h.epoch)
	}
}

// onCopyFailed goes on without the copy. The successor empties the tables, and the gateways end the sessions that may miss rows.
func (h *handover) onCopyFailed(m *Machine) {
	h.copyFailed = true
	h.onCopyEnded(m)
}

// watchCopy ends a shutdown or a copy for which clients should wait no longer.
func (h *handover) watchCopy(m *Machine) {
	if h.phase != handoverStopping {
		return
	}
	task, target := m.tasks.foreground, m.peers.get(h.target)
	targetIsGone := target == nil || !target.linked()
	switch {
	// The primary of an abrupt kind crawls, so even the cancellation of a task could take long.
	case h.policy().abrupt && m.now > h.began+shortCopy:
		m.log(true, "unlogged tables may be emptied", "", "the shutdown or their copy takes too long")
		m.killPostgres()
		h.resignAtOnce(m)
	case task.Kind == TaskCopyUnlogged && targetIsGone && !task.canceled:
		m.cancelTask(task)
	}
}
