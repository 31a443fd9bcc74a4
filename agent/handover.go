// SPDX-License-Identifier: Apache-2.0

package agent

// A handover is a change of primary that the primary begins itself (PROTOCOL 10.1). Clients should wait as briefly as possible, so
// it does all that takes time while it still serves:
//
//  1. The gateways log in at the target (handover_gateways.go).
//  2. It writes a checkpoint, which leaves little for the shutdown to write.
//  3. It waits until the target has almost all WAL (handover_catchup.go).
//  4. The gateways queue new clients, and open transactions finish (likewise).
//  5. Postgres stops, and sends the target the rest of its WAL (handover_stop.go). The unlogged tables follow
//     (handover_unlogged.go).
//  6. It asks the raft leader for an election, and answers the operator when the next primary serves (handover_result.go).
//
// Until step 5, a handover can be called off, and the primary serves on. Some occasions leave steps out (handover_kind.go).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handover is the one that is under way, or else the last one: its fields stay until the next one begins.
type handover struct {
	handoverOrder
	phase  handoverPhase
	epoch  cluster.Epoch    // that it ends
	system cluster.SystemID // of the data that an upgrade, a restore or a rollback is to replace

	orderedAt time.Duration
	// began is the start of the present timeout. It is reset by the checkpoint, by the stop, and whenever the target gains.
	began       time.Duration
	lag         cluster.LSN   // the least by which the target has been behind; zero: not known
	held        time.Duration // when gateways were told to queue new clients
	undrained   bool          // open transactions have outlasted the drain
	preparation preparation
	copyTrial   CopyTrial
	copyFailed  bool
}

type handoverPhase uint8

const (
	handoverNone       handoverPhase = iota
	handoverPrepare                  // gateways log in at the target
	handoverCheckpoint               // a checkpoint, so that the stop is short
	handoverCatchUp                  // waiting until the target has almost all WAL
	handoverHold                     // gateways queue new clients; those already forwarded finish logging in
	handoverStopping                 // Postgres stops here
	handoverElection                 // the raft leader was asked for an election
)

// active reports whether a switchover has begun and Postgres has not stopped yet.
func (h *handover) active() bool {
	return h.phase != handoverNone && h.phase != handoverElection
}

// ends reports whether a handover is under way that ends this epoch.
func (h *handover) ends(e cluster.Epoch) bool { return h.phase != handoverNone && h.epoch == e }

// begin starts a handover on the serving primary.
func (h *handover) begin(m *Machine, o handoverOrder) {
	*h = handover{handoverOrder: o, phase: handoverPrepare, epoch: m.epoch(), system: m.st.System, orderedAt: m.now, began: m.now}
	if h.kind == handoverForUpgrade {
		// The operator's answer must not quote the failure of an earlier upgrade.
		m.node.upgradeError = ""
	}
	m.logInfo(h.announcement(m))
	m.cancelBackground(TaskCheckImage) // it may be rebuilding an index, which takes long to end by itself
	m.cancelBackground(TaskAnalyze)

	policy := h.policy()
	// An unhurried kind, such as an operator's switchover, has time for step 1, and gives open transactions the
	// configured time to finish (the drain). The others skip step 1, and allow a second.
	if policy.unhurried {
		// The gateways are told the target, so that they log in there. A restart in place has none: this node stays the
		// primary. left counts the sessions for which they have yet to log in.
		h.preparation = preparation{announced: h.kind != handoverInPlace, left: m.gateways.Unprepared, gainedAt: m.now}
	} else {
		h.drain = maxClientHold
	}
	switch {
	case policy.abrupt: // without a shutdown, a checkpoint saves nothing
		h.phase = handoverCatchUp
	case !h.awaitsGateways(m):
		h.checkpoint(m)
	}
	// Some kinds are called off if the target lacks a logical slot. The periodic maintenance lists the slots, and a
	// zero startedAt makes it due at once.
	if policy.avoids.include(lossOfSlots) && m.slots.logicalDecoding { // a slot may be newer than the last list
		m.maintenance.startedAt = 0
		m.startMaintenance()
	}
}

// announcement is the log's line at the beginning.
func (h *handover) announcement(m *Machine) string {
	switch {
	case h.kind == handoverForUpgrade:
		return "stopping for the upgrade"
	case h.kind == handoverForRestore:
		return "stopping for the switch to the restored data"
	case h.kind == handoverInPlace:
		return "restarting Postgres in place: " + h.reason()
	case h.policy().abrupt: // the election chooses, and the target only shows that it can
		return "handing over: " + h.reason()
	default:
		return "switching over to " + string(m.st.NameOf(h.target)) + ": " + h.reason()
	}
}

func (h *handover) checkpoint(m *Machine) {
	h.phase, h.began = handoverCheckpoint, m.now
	m.runTask(h.checkpointTask(h.copiesUnlogged(m)))
}

// step takes the next step of a switchover. An election that was opened meanwhile ends it.
func (h *handover) step(m *Machine) {
	// A node that takes part in an election stores a promise to help no epoch before the next one. So a promise above
	// the present epoch means that this primary's time is over.
	isStillPrimary := m.isPrimary() && h.epoch == m.epoch() && m.promise.durable <= m.epoch()
	if !isStillPrimary {
		h.phase = handoverNone
		h.answer(m, failed("an election began before the switchover; see pgquorum status"))
		return
	}
	if h.phase == handoverPrepare && !h.awaitsGateways(m) {
		h.checkpoint(m)
	}
	// Only one task that changes Postgres, the foreground task, runs at a time.
	if m.tasks.foreground != nil {
		h.awaitTask(m)
		h.watchCopy(m)
		return
	}
	switch h.phase {
	case handoverCheckpoint: // the checkpoint has not begun, because another task was in progress
		m.runTask(h.checkpointTask(h.copiesUnlogged(m)))
	case handoverCatchUp, handoverHold:
		h.approachStop(m)
	case handoverNone, handoverPrepare, handoverStopping, handoverElection:
	}
}

// awaitTask gives up if another task keeps the checkpoint from beginning. The handover's own tasks have their own limits.
// If a whole project stops, the target's word comes just after this node's signal, and the checkpoint is then of no use.
func (h *handover) awaitTask(m *Machine) {
	if h.phase != handoverCheckpoint {
		return
	}
	task, target := m.tasks.foreground, m.peers.get(h.target)
	hasBegun := task.Kind == TaskCheckpoint
	bothStop := h.kind == handoverForStop && target != nil && target.leaving
	switch {
	case !hasBegun && m.overdue(h.began, targetCatchUpTimeout):
		h.abort(m, "the primary is busy: "+string(task.Kind))
	case hasBegun && bothStop && !task.canceled:
		m.cancelTask(task)
	}
}

// onTaskDone handles the successful end of a task of the switchover.
func (h *handover) onTaskDone(m *Machine, t *runningTask, r Result) {
	switch {
	// TaskSwitchover is the shutdown of step 5.
	case t.Kind == TaskSwitchover:
		h.onStopped(m, t.Epoch, r)
	case t.Kind == TaskCheckpoint && h.phase == handoverCheckpoint && h.acceptsCopyTrial(m, r.CopyTrial):
		h.phase, h.began = handoverCatchUp, m.now
	}
}

// onCheckpointCanceled ends the switchover of a stop whose target stops too.
func (h *handover) onCheckpointCanceled(m *Machine) {
	if h.phase == handoverCheckpoint {
		h.abort(m, targetStops)
	}
}

// onTaskFailed handles the failure of a task of the switchover.
func (h *handover) onTaskFailed(m *Machine, err error) {
	if h.phase != handoverStopping {
		h.abort(m, err.Error())
		return
	}
	// The shutdown has begun and cannot be taken back, so Postgres is killed and an election follows.
	m.pg.Running, m.pg.ReadWrite = true, true // processes may be left
	m.killPostgres()
	h.failOver(m, err.Error())
}

// abort ends a switchover before anything was stopped.
func (h *handover) abort(m *Machine, why string) {
	h.phase = handoverNone
	m.log(true, "switchover failed", "", why)
	h.answer(m, failed(why+"; the primary keeps serving"))
}

// progress describes the phase of a switchover in progress, or returns "".
func (h *handover) progress(m *Machine) string {
	switch h.phase {
	case handoverPrepare:
		return "waiting for the gateways to log in at " + string(m.st.NameOf(h.target))
	case handoverCheckpoint:
		return "writing a checkpoint"
	case handoverCatchUp:
		return "waiting for " + string(m.st.NameOf(h.target)) + " to catch up"
	case handoverHold:
		return "waiting for open transactions"
	case handoverStopping:
		if m.tasks.inForeground(TaskCopyUnlogged) {
			return taskDescriptions[TaskCopyUnlogged]
		}
		return "stopping Postgres"
	case handoverElection:
		// Nothing is shown if this node only awaits an election that an operator has ordered, or the election is over.
		if h.kind == handoverByElection || h.epoch != m.epoch() {
			return ""
		}
		return "waiting for the election" // or the stopped primary would look crashed
	default:
		return ""
	}
}
