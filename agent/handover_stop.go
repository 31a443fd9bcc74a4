// SPDX-License-Identifier: Apache-2.0

package agent

// The ways in which a handover ends Postgres: a shutdown for the target, a shutdown for a restart in place, or a kill.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	maxSwitchoverShutdown = 30 * time.Second // then Postgres is killed, even if its shutdown still advances (10.1.e)
	lastWALLimit          = 5 * time.Second  // to archive the end of the WAL before a restore (25.4)
)

// stopForTarget stops Postgres so that the target gets all WAL (PROTOCOL 10.1.c to e).
func (h *handover) stopForTarget(m *Machine) {
	h.phase, m.node.serving = handoverStopping, false
	awaited, unawaited := h.detachStandbys(m)
	t := h.shutdownTask(m, awaited)
	t.Unawaited = unawaited
	// If the gateways were told the target, Postgres may be killed once all sessions are idle and the target has all
	// WAL: a shutdown would wait for the exit of every session (PROTOCOL 10.1.i).
	t.KillIfIdle = h.preparation.announced && !m.stop.begun // a stopped container leaves data that is shut down
	t.HoldersLast = h.preparation.announced
	t.GiveUpSlots = h.request != nil && h.request.MayLoseSlots
	if h.kind == handoverForRestore {
		// The rest of the WAL is archived here, because the successor has other data and will not do it.
		t.LastWAL = true
		t.Limit += lastWALLimit
	}
	if h.kind == handoverForUpgrade {
		// The consumers of logical slots get some time to fetch the last changes.
		t.Consumers = consumerWait
	}
	m.runTask(t)
}

// detachStandbys sends away the standbys that need not stream to the end, because a shutdown waits for every WAL sender. It
// returns the slots of the others: those for which the shutdown waits, and those that only stream as long as it lasts.
func (h *handover) detachStandbys(m *Machine) (awaited, unawaited []string) {
	awaited = []string{cluster.SlotName(h.target)}
	for _, p := range m.peers {
		switch {
		case p.inc == h.target:
		case h.kind == handoverForUpgrade: // one of them keeps the old data, and needs all WAL
			awaited = append(awaited, cluster.SlotName(p.inc))
		case h.kind != handoverForRestore && p.streamsThroughShutdown(m):
			unawaited = append(unawaited, cluster.SlotName(p.inc))
		default:
			m.send(p.inc, cluster.Envelope{Detach: &cluster.Detach{Epoch: m.epoch(), Why: "switchover"}})
		}
	}
	return awaited, unawaited
}

// stopInPlace stops the primary, which then starts again in its epoch. Gateways hold their clients as in a switchover.
func (h *handover) stopInPlace(m *Machine) {
	h.phase, m.node.serving = handoverStopping, false
	var slots []string
	for _, p := range m.peers {
		if m.present(p) && p.status.Streaming { // if the start fails, one of them takes over without a rewind of this node
			slots = append(slots, cluster.SlotName(p.inc))
		}
	}
	m.cancelBackground(TaskMaintenance)
	t := h.shutdownTask(m, slots)
	t.Shutdown = ShutdownLimit // a kill would only add an election to the outage
	m.runTask(t)
}

// shutdownTask is the shutdown of a planned change of primary. Clients wait meanwhile, so even one that advances ends.
func (h *handover) shutdownTask(m *Machine, slots []string) Task {
	return Task{
		Kind:    TaskSwitchover,
		Limit:   maxSwitchoverShutdown + 4*time.Second,
		Slots:   slots,
		Idle:    shutdownIdle + m.doubt(),
		Longest: maxSwitchoverShutdown,
	}
}

// onStopped follows the shutdown. Unless Postgres starts again here, this node resigns its epoch.
func (h *handover) onStopped(m *Machine, epoch cluster.Epoch, r Result) {
	m.recordPlannedStop(epoch, r)
	m.resetRunState()
	m.recordWALEnd(r)
	if h.kind == handoverInPlace {
		h.phase, m.node.stoppedInPlace = handoverNone, true
		return
	}
	if r.Unlogged && h.beginCopy(m) {
		return
	}
	h.resign(m, epoch)
}

// resign gives up the epoch of a Postgres that has stopped.
func (h *handover) resign(m *Machine, epoch cluster.Epoch) {
	// killed says that Postgres is known to be gone. Setting down makes this node step down (stepdown.go).
	h.phase, m.node.killed = handoverElection, true
	m.node.down = h.resignation(epoch, m.opt.Self)
}

// abandon ends this primary without a shutdown (PROTOCOL 26.7), unless unlogged relations are worth a short attempt at one.
func (h *handover) abandon(m *Machine) {
	if m.st.Paused {
		h.abort(m, "failover has been paused")
		return
	}
	if h.copiesUnlogged(m) && m.speed.primary.unlogged {
		h.stopForTarget(m)
		return
	}
	h.resignAtOnce(m)
}

// resignAtOnce tells the raft leader before the promise is durable, which may take longer than the lease lasts.
func (h *handover) resignAtOnce(m *Machine) {
	h.phase, m.node.down = handoverElection, h.resignation(h.epoch, m.opt.Self)
	m.stepDown()
	m.sendPrimaryDown()
}

// failOver ends a switchover whose shutdown was interrupted. This node cannot remain the primary, so the
// others have to elect one.
func (h *handover) failOver(m *Machine, why string) {
	h.phase = handoverElection
	m.node.down = &cluster.PgDown{Epoch: h.epoch, Why: why, Cause: cluster.CauseSwitchover, Target: h.target}
}
