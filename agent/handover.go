// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	targetCatchUpTimeout = 5 * time.Second // PROTOCOL 10.1.b
	minClientHold        = Beat            // how long before the shutdown gateways queue new clients (10.1.c)
	maxClientHold        = time.Second     // the same, by default, while sessions that they keep are in a transaction

	maxSwitchoverShutdown   = 30 * time.Second // 10.1.e
	lastWALLimit            = 5 * time.Second  // 25.4
	switchoverAnswerTimeout = 24 * time.Hour
)

// handover is a planned change of primary (PROTOCOL 10.1). Its fields outlast it, until the next one begins.
type handover struct {
	handoverOrder
	phase  handoverPhase
	epoch  cluster.Epoch    // that it ends
	system cluster.SystemID // of the data that an upgrade, a restore or a rollback is to replace

	orderedAt   time.Duration
	began       time.Duration // and again when the checkpoint is done, and whenever the target gains
	lag         cluster.LSN   // the least by which the target has been behind; zero: not known
	held        time.Duration // when gateways were told to queue new clients
	undrained   bool          // open transactions have outlasted the drain
	preparation preparation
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
	switch h.kind {
	case handoverForUpgrade:
		m.node.upgradeError = ""
		m.logInfo("stopping for the upgrade")
	case handoverForRestore:
		m.logInfo("stopping for the switch to the restored data")
	case handoverInPlace:
		m.logInfo("restarting Postgres in place: " + h.reason())
	case handoverForSlowness, handoverForCutOff: // the election chooses, and the target only shows that it can
		m.logInfo("handing over: " + h.reason())
	default:
		m.logInfo("switching over to " + string(m.st.NameOf(h.target)) + ": " + h.reason())
	}
	m.cancelBackground(TaskCheckImage) // it may be rebuilding an index, which takes long to end by itself
	m.cancelBackground(TaskAnalyze)
	if h.policy().unhurried {
		h.preparation = preparation{announced: h.kind != handoverInPlace, left: m.gateways.Unprepared, gainedAt: m.now}
	} else {
		h.drain = maxClientHold
	}
	if h.policy().abrupt {
		h.phase = handoverCatchUp
	} else if !h.awaitsGateways(m) {
		h.checkpoint(m)
	}
	if h.policy().avoids.include(lossOfSlots) && m.slots.logicalDecoding { // a slot may be newer than the last list
		m.maintenance.startedAt = 0
		m.startMaintenance()
	}
}

// awaitElection has an operator's request answered when the next primary serves.
func (h *handover) awaitElection(m *Machine, o handoverOrder) {
	*h = handover{handoverOrder: o, phase: handoverElection, epoch: m.epoch(), system: m.st.System, began: m.now}
}

func (h *handover) checkpoint(m *Machine) {
	h.phase, h.began = handoverCheckpoint, m.now
	m.runTask(h.checkpointTask())
}

// step takes the next step of a switchover. An election that was opened meanwhile ends it.
func (h *handover) step(m *Machine) {
	if !m.isPrimary() || h.epoch != m.epoch() || m.promise.durable > m.epoch() {
		h.phase = handoverNone
		h.answer(m, failed("an election began before the switchover; see pgquorum status"))
		return
	}
	if h.phase == handoverPrepare && !h.awaitsGateways(m) {
		h.checkpoint(m)
	}
	if m.tasks.foreground != nil {
		if h.phase == handoverCheckpoint && !m.tasks.inForeground(TaskCheckpoint) && m.overdue(h.began, targetCatchUpTimeout) {
			h.abort(m, "the primary is busy: "+string(m.tasks.foreground.Kind))
		}
		return
	}
	switch h.phase {
	case handoverCheckpoint: // the checkpoint has not begun, because another task was in progress
		m.runTask(h.checkpointTask())
	case handoverCatchUp, handoverHold:
		switch {
		case h.kind == handoverInPlace:
			h.holdClients(m, h.stopInPlace)
		case h.kind == handoverForCutOff: // no standby can catch up
			h.holdClients(m, h.abandon)
		case h.kind == handoverForRestore, h.target == m.opt.Self: // the target needs none of this WAL
			h.holdClients(m, h.stopForTarget)
		default:
			h.awaitTarget(m)
		}
	case handoverNone, handoverPrepare, handoverStopping, handoverElection:
	}
}

// awaitTarget goes on once the target is close behind (PROTOCOL 10.1.b).
func (h *handover) awaitTarget(m *Machine) {
	mb := m.st.Member(h.target)
	q := m.peers.get(h.target)
	if mb == nil || q == nil {
		h.abort(m, "the target is gone")
		return
	}
	why, has := m.whyNotTarget(q, mb)
	if lag := h.targetLag(m, has); why == "" && lag >= cluster.SegmentBytes {
		h.recordLag(lag, m.now)
	}
	switch {
	case why == "" && !h.slotsAllow(m, q):
	case why == "" && h.policy().abrupt: // on a slow link the backlog may only grow, and nobody was told that it is safe
		h.holdClients(m, h.abandon)
	case why == "" && h.targetLag(m, has) < cluster.SegmentBytes:
		h.holdClients(m, h.stopForTarget)
	case q.leaving: // if all nodes stop, the others would be gone before the end of the wait, and the lease with them (10.3)
		h.abort(m, "the target is stopping too")
	case m.overdue(h.began, doubled(targetCatchUpTimeout, m.node.lateTargets)):
		m.node.lateTargets++
		h.abort(m, "the target does not catch up: "+cmp.Or(why, "it is more than 16 MB behind"))
	default:
		h.phase = handoverCatchUp // new clients need not wait for the target
	}
}

const drainExpired = "the drain ran out, so transactions that were still open are rolled back"

// holdClients has the gateways queue new clients, and calls stop when open transactions have had their time.
func (h *handover) holdClients(m *Machine, stop func(*Machine)) {
	if h.phase == handoverCatchUp {
		h.phase, h.held = handoverHold, m.now
	} else if (m.now >= h.held+minClientHold && h.drained(m)) || m.now >= h.held+m.drainLimit(h.drain) {
		h.began, h.undrained = m.now, m.gateways.Transactions > 0
		if h.undrained {
			m.logInfo(drainExpired)
		}
		stop(m)
	}
}

// drained reports whether clients have finished. Without a shutdown, their WAL must have reached the standbys too: then
// priorities decide the election, and this node needs no rewind.
func (h *handover) drained(m *Machine) bool {
	lags := func(s cluster.Sender) bool { return s.Flush < m.pg.Position.LSN }
	unsent := h.policy().abrupt && (m.pg.Committing || slices.ContainsFunc(m.pg.Senders, lags))
	return m.gateways.Transactions == 0 && !unsent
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
		return "stopping Postgres"
	case handoverElection:
		if h.kind == handoverByElection || h.epoch != m.epoch() {
			return ""
		}
		return "waiting for the election" // or the stopped primary would look crashed
	default:
		return ""
	}
}

// heldSince is when clients began to wait for the switchover that ends an epoch, or zero.
func (h *handover) heldSince(e cluster.Epoch) time.Duration {
	if h.phase != handoverElection || h.epoch != e {
		return 0
	}
	return h.held
}

// recordLag restarts the wait for a target that is closer than ever. One that only keeps pace would never arrive.
func (h *handover) recordLag(lag cluster.LSN, now time.Duration) {
	switch {
	case h.lag == 0:
		h.lag = lag
	case lag < h.lag:
		h.lag, h.began = lag, now
	}
}

// targetLag is how far the target is behind (PROTOCOL 10.1.b). Clients wait while it replays the rest, so a switchover
// that an operator requested, and can request again, also waits for its replay.
func (h *handover) targetLag(m *Machine, has cluster.Sender) cluster.LSN {
	at := has.Flush
	if h.request != nil {
		at = has.Replay
	}
	return m.pg.Position.LSN - min(at, m.pg.Position.LSN)
}

// stopForTarget stops Postgres so that the target gets all WAL (PROTOCOL 10.1.c to e).
func (h *handover) stopForTarget(m *Machine) {
	h.phase = handoverStopping
	m.node.serving = false
	slots := []string{cluster.SlotName(h.target)}
	var unawaited []string
	for _, q := range m.peers {
		switch {
		case q.inc == h.target:
		case h.kind == handoverForUpgrade: // one of them keeps the old data, and needs all WAL
			slots = append(slots, cluster.SlotName(q.inc))
		case h.kind != handoverForRestore && q.streamsThroughShutdown(m):
			unawaited = append(unawaited, cluster.SlotName(q.inc))
		default:
			m.send(q.inc, cluster.Envelope{Detach: &cluster.Detach{Epoch: m.epoch(), Why: "switchover"}})
		}
	}
	t := h.shutdownTask(m, slots)
	t.Unawaited = unawaited
	t.LastWAL = h.kind == handoverForRestore
	if t.LastWAL {
		t.Limit += lastWALLimit
	}
	if h.kind == handoverForUpgrade {
		t.Consumers = consumerWait
	}
	t.KillIfIdle = h.preparation.announced && !m.stop.begun // a stopped container leaves data that is shut down
	m.runTask(t)
}

// abandon ends this primary without a shutdown (PROTOCOL 26.7). The raft leader hears of it before the promise is durable,
// which may take longer than the lease lasts.
func (h *handover) abandon(m *Machine) {
	if m.st.Paused {
		h.abort(m, "failover has been paused")
		return
	}
	h.phase, m.node.down = handoverElection, h.resignation(h.epoch, m.opt.Self)
	m.stepDown()
	m.sendPrimaryDown()
}

// stopInPlace stops the primary, which then starts again in its epoch. Gateways hold their clients as in a switchover.
func (h *handover) stopInPlace(m *Machine) {
	h.phase, m.node.serving = handoverStopping, false
	var slots []string
	for _, q := range m.peers {
		if m.present(q) && q.status.Streaming { // if the start fails, one of them takes over without a rewind of this node
			slots = append(slots, cluster.SlotName(q.inc))
		}
	}
	m.cancelBackground(TaskMaintenance)
	t := h.shutdownTask(m, slots)
	t.Shutdown = ShutdownLimit // a kill would only add an election to the outage
	m.runTask(t)
}

// shutdownTask is the shutdown of a planned change of primary. Clients wait meanwhile, so even one that advances ends.
func (h *handover) shutdownTask(m *Machine, slots []string) Task {
	return Task{Kind: TaskSwitchover, Limit: maxSwitchoverShutdown + 4*time.Second, Slots: slots, Idle: shutdownIdle + m.doubt(), Longest: maxSwitchoverShutdown}
}

// onTaskDone handles the successful end of a task of the switchover.
func (h *handover) onTaskDone(m *Machine, t *runningTask, r Result) {
	switch t.Kind {
	case TaskCheckpoint:
		if h.phase == handoverCheckpoint {
			h.phase, h.began = handoverCatchUp, m.now
		}
	case TaskSwitchover:
		m.resetRunState()
		m.recordWALEnd(r)
		if h.kind == handoverInPlace {
			h.phase, m.node.stoppedInPlace = handoverNone, true
			return
		}
		m.node.killed, h.phase = true, handoverElection
		m.node.down = h.resignation(t.Epoch, m.opt.Self)
	default:
	}
}

// abort ends a switchover before anything was stopped.
func (h *handover) abort(m *Machine, why string) {
	h.phase = handoverNone
	m.log(true, "switchover failed", "", why)
	h.answer(m, failed(why+"; the primary keeps serving"))
}

// onTaskFailed handles the failure of a task of the switchover.
func (h *handover) onTaskFailed(m *Machine, err error) {
	if h.phase == handoverStopping {
		m.pg.Running, m.pg.ReadWrite = true, true
		m.killPostgres()
		h.failOver(m, err.Error())
		return
	}
	h.abort(m, err.Error())
}

// failOver ends a switchover whose shutdown was interrupted. This node cannot remain the primary, so the
// others have to elect one.
func (h *handover) failOver(m *Machine, why string) {
	h.phase = handoverElection
	m.node.down = &cluster.PgDown{Epoch: h.epoch, Why: why, Cause: cluster.CauseSwitchover, Target: h.target}
}

func (h *handover) answer(m *Machine, r cluster.Response) {
	if h.request != nil {
		m.answer(h.from, h.request.ID, r)
		h.request = nil
	}
}

// conclude steps down if there is a reason to, and answers the operator when the next primary serves.
func (h *handover) conclude(m *Machine) {
	if d := m.node.down; d != nil {
		switch {
		case d.Epoch != m.epoch() || m.electing() || !m.isPrimary():
			m.node.down = nil
		case !d.Killed && !m.killing():
			m.stepDown()
		}
	}
	m.decideDataLoss()
	if h.phase != handoverElection {
		return
	}
	if m.epoch() > h.epoch && !m.electing() {
		if (m.isPrimary() && m.node.serving) || m.otherServes() {
			h.phase = handoverNone
			h.answer(m, doneIf(h.result(m)))
		}
	}
	timeout := requestTimeout
	switch {
	case h.kind == handoverForUpgrade && h.target == m.opt.Self:
		timeout = upgradeCopyTimeout + cluster.UpgradeLimit
	case h.kind == handoverForUpgrade, h.request != nil && h.request.Op == cluster.OpRestore:
		timeout = 3 * cluster.UpgradeLimit
	case h.request != nil && h.request.Op == cluster.OpSwitchover && (m.electing() || m.epoch() > h.epoch):
		timeout = switchoverAnswerTimeout // it cannot be taken back, so the operator decides how long to wait
	}
	if m.now > h.began+timeout {
		h.phase = handoverNone
		h.answer(m, unknown("the election is taking long; see pgquorum status"))
	}
}

// result is the result of an operator's request, once the next primary serves.
func (h *handover) result(m *Machine) (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	switch {
	case h.kind == handoverForUpgrade:
		return m.upgradeAnswer()
	case h.kind == handoverForRestore:
		return m.restoreAnswer()
	case h.request != nil && h.request.Undo:
		return m.undoAnswer()
	case h.target != 0 && m.st.Primary() != h.target:
		return false, string(m.st.NameOf(h.target)) + " did not take over, and " + msg + ": see pgquorum explain"
	case h.undrained:
		msg += "; " + drainExpired
	}
	return true, msg
}
