// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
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

// switchoverState is a planned change of primary (PROTOCOL 10.1).
type switchoverState struct {
	phase   switchoverPhase
	target  cluster.Incarnation
	why     string        // for the history
	began   time.Duration // and again when the checkpoint is done, and whenever the target gains
	lag     cluster.LSN   // the least by which the target has been behind; zero: not known
	held    time.Duration // when gateways were told to queue new clients
	epoch   cluster.Epoch
	upgrade bool             // the primary stops in order to upgrade the data during the election (20.5)
	system  cluster.SystemID // of the data that an upgrade, or its rollback, is to replace
	request *cluster.Request // to be answered
	from    cluster.Incarnation

	requestedAt time.Duration // by an operator or a repair
	drain       time.Duration // how long open transactions may go on
	undrained   bool          // that was not enough
	preparation preparation
}

type switchoverPhase uint8

const (
	switchoverNone       switchoverPhase = iota
	switchoverPrepare                    // gateways log in at the target
	switchoverCheckpoint                 // a checkpoint, so that the stop is short
	switchoverCatchUp                    // waiting until the target has almost all WAL
	switchoverHold                       // gateways queue new clients; those already forwarded finish logging in
	switchoverStopping                   // Postgres stops here
	switchoverElection                   // the raft leader was asked for an election
)

// active reports whether a switchover has begun and Postgres has not stopped yet.
func (h *switchoverState) active() bool {
	return h.phase != switchoverNone && h.phase != switchoverElection
}

// handleSwitchover begins a switchover on the primary. Any other node forwards the request to the primary or, if no
// primary could switch over, to the raft leader.
func (m *Machine) handleSwitchover(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	p := m.peers.get(m.st.Primary())
	reachable := !m.electing() && p != nil && p.linked()
	serves := reachable && m.present(p) && p.status.Serving
	switch {
	case m.isPrimary() && (m.node.serving || !m.st.Paused):
		m.switchoverOnPrimary(from, r)
	case serves && from != m.opt.Self:
		refuse("there is a primary, " + string(p.name) + ", which the node that received the command cannot reach: run the command there")
	case from == m.opt.Self && (serves || reachable && !m.st.Paused):
		m.forward(p.inc, r)
	case m.electing():
		refuse("an election is open")
	case (reachable || m.isPrimary()) && m.now < m.epochAt+cluster.ServeDeadline:
		refuse(string(m.st.NameOf(m.st.Primary())) + " was elected a moment ago and is about to serve")
	case !m.st.Paused:
		refuse("no primary is reachable from " + string(m.opt.Name) + ", and automatic failover is on")
	case m.isRaftLeader() && m.switchover.phase != switchoverNone && m.switchover.epoch == m.epoch():
		refuse("a switchover is in progress")
	case m.isRaftLeader():
		m.requestElection(from, r)
	case from == m.opt.Self && m.raftLeader != 0:
		m.forward(m.raftLeader, r)
	default:
		refuse("no majority of the nodes is reachable from " + string(m.opt.Name))
	}
}

// switchoverOnPrimary validates an operator's request on the primary, and begins the switchover.
func (m *Machine) switchoverOnPrimary(from cluster.Incarnation, r cluster.Request) {
	target, why := m.chooseTarget(r.Target)
	if target == 0 {
		target = m.reconnectingTarget(r.Target)
	}
	switch {
	case m.switchover.phase != switchoverNone && m.switchover.epoch == m.epoch():
		why = "a switchover is in progress"
	case !m.node.serving:
		why = "the primary is not serving yet"
	case target != 0:
		reason := requestedReason
		if r.At != 0 {
			reason = scheduledReason
		}
		m.planSwitchover(target, reason, time.Duration(r.DrainMS)*time.Millisecond)
		m.switchover.request, m.switchover.from = &r, from
		m.relistSlots()
		return
	}
	m.refuse(from, r, why)
}

// chooseTarget chooses the next primary. If name is not empty, it can only be that node.
func (m *Machine) chooseTarget(name cluster.NodeName) (cluster.Incarnation, string) {
	var best *peer
	var bestHas cluster.Sender
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || name != "" && mb.Name != name {
			continue
		}
		why, has := m.whyNotTarget(p, mb)
		if why == "" && name != "" && p.status.Damaged() && !m.scrub.damaged() && !m.st.Paused {
			why = damageReason + ", so it may hand over again unless failover is paused"
		}
		if why != "" {
			if name != "" {
				return 0, string(name) + " cannot take over: " + why
			}
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(best.status.CandidatePenalty(), p.status.CandidatePenalty()), m.pg.compareStandbys(has, bestHas)) > 0 {
			best, bestHas = p, has
		}
	}
	switch {
	case best != nil:
		return best.inc, ""
	case name == m.opt.Name:
		return 0, string(name) + " is the primary already"
	case name != "":
		return 0, string(name) + " is not a member of this cluster"
	}
	return 0, "no standby can take over"
}

// reconnectingTarget returns a standby that could take over but for a stream that ended a moment ago, or 0. Each change
// of the durability set ends all WAL senders (PROTOCOL 3.3.a), so an operator's switchover waits for such a standby.
func (m *Machine) reconnectingTarget(name cluster.NodeName) cluster.Incarnation {
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || name != "" && mb.Name != name || p.streamedAt == 0 || m.overdue(p.streamedAt, targetCatchUpTimeout) {
			continue
		}
		if why, _ := m.whyNotTarget(p, mb); why == notStreaming {
			return p.inc
		}
	}
	return 0
}

// recordStreams notes which members stream from this primary.
func (m *Machine) recordStreams() {
	for _, p := range m.peers {
		if mb := m.st.Member(p.inc); mb != nil {
			if _, streams := m.walSenderOf(mb); streams {
				p.streamedAt = m.now
			}
		}
	}
}

// compareStandbys compares two standbys. If both have almost all WAL, it compares their replay positions; otherwise
// their flush positions.
func (f *Facts) compareStandbys(a, b cluster.Sender) int {
	flush := cmp.Compare(a.Flush, b.Flush)
	if min(a.Flush, b.Flush)+cluster.SegmentBytes <= f.Position.LSN {
		return flush
	}
	return cmp.Or(cmp.Compare(a.Replay, b.Replay), flush)
}

// whyNotTarget returns why a peer cannot take over. If it can, it returns "" and the peer's WAL sender.
func (m *Machine) whyNotTarget(p *peer, mb *cluster.Member) (string, cluster.Sender) {
	var none cluster.Sender
	switch {
	case !m.st.InSets(p.inc):
		return "not in the set of synchronous nodes", none
	case m.st.Dismissed(mb.Name):
		return "about to be removed", none
	case !m.present(p):
		return "not reachable", none
	case p.leaving || p.status.Leaving:
		return "stopping", none
	case !p.status.Eligible:
		return p.status.WhyNot, none
	case p.status.StuckWhy != "":
		return p.status.StuckWhy, none
	case p.status.Task == string(cluster.TaskStartStandby): // it may stream all the same (PROTOCOL 5.6.g)
		return "its postgres is still starting", none
	case p.status.Barred:
		return "other nodes could not follow it, or its pg_hba.conf is wrong: see its TROUBLE in pgquorum status", none
	case p.status.Lacks && !m.image.lacks:
		return "its image lacks what clients use: see pgquorum status", none
	}
	if has, streams := m.walSenderOf(mb); streams {
		return "", has
	}
	return notStreaming, none
}

const notStreaming = "not streaming"

// walSenderOf returns a member's WAL sender, if the member streams from this primary.
func (m *Machine) walSenderOf(mb *cluster.Member) (has cluster.Sender, streams bool) {
	name := cluster.SyncName(mb.Name, mb.Inc, m.epoch())
	for _, s := range m.pg.Senders {
		if s.App == name && s.State == "streaming" {
			return s, true
		}
	}
	return has, false
}

const upgradeStopReason = "stopped for an upgrade"

// beginSwitchover begins a planned change of primary. For an upgrade, the target is the standby that has to be close.
// If it is this node, Postgres restarts in place.
func (m *Machine) beginSwitchover(target cluster.Incarnation, why string) {
	m.announceSwitchover(target, why)
	m.checkpointForSwitchover()
}

func (m *Machine) announceSwitchover(target cluster.Incarnation, why string) {
	m.switchover = switchoverState{drain: maxClientHold, target: target, why: why, began: m.now, epoch: m.epoch(), upgrade: why == upgradeStopReason}
	switch {
	case m.switchover.upgrade:
		m.switchover.system, m.node.upgradeError = m.st.System, ""
		m.logInfo("stopping for the upgrade")
	case m.switchover.restores():
		m.switchover.system = m.st.System
		m.logInfo("stopping for the switch to the restored data")
	case m.inPlace():
		m.logInfo("restarting Postgres in place: " + why)
	default:
		m.logInfo("switching over to " + string(m.st.NameOf(target)) + ": " + why)
	}
	m.cancelBackground(TaskCheckImage) // it may be rebuilding an index, which takes long to end by itself
}

func (m *Machine) checkpointForSwitchover() {
	m.switchover.phase, m.switchover.began = switchoverCheckpoint, m.now
	m.runTask(m.checkpointTask())
}

// switchoverStep takes the next step of a switchover. An election that was opened meanwhile ends it.
func (m *Machine) switchoverStep() {
	h := &m.switchover
	if !m.isPrimary() || h.epoch != m.epoch() || m.promise.durable > m.epoch() {
		h.phase = switchoverNone
		m.answerSwitchover(failed("an election began before the switchover; see pgquorum status"))
		return
	}
	if h.phase == switchoverPrepare && !m.awaitsGateways() {
		m.checkpointForSwitchover()
	}
	if m.tasks.foreground != nil {
		if h.phase == switchoverCheckpoint && !m.tasks.inForeground(TaskCheckpoint) && m.overdue(h.began, targetCatchUpTimeout) {
			m.abortSwitchover("the primary is busy: " + string(m.tasks.foreground.Kind))
		}
		return
	}
	switch h.phase {
	case switchoverCheckpoint: // the checkpoint has not begun, because another task was in progress
		m.runTask(m.checkpointTask())
	case switchoverCatchUp, switchoverHold:
		if m.inPlace() {
			m.holdClients(m.stopInPlace)
			return
		}
		if h.restores() { // the target needs none of this WAL
			m.holdClients(m.stopForTarget)
			return
		}
		mb := m.st.Member(h.target)
		q := m.peers.get(h.target)
		if mb == nil || q == nil {
			m.abortSwitchover("the target is gone")
			return
		}
		why, has := m.whyNotTarget(q, mb)
		if lag := m.targetLag(has); why == "" && lag >= cluster.SegmentBytes {
			h.recordLag(lag, m.now)
		}
		switch {
		case why == "" && !m.slotsAllowSwitchover(q):
		case why == "" && m.targetLag(has) < cluster.SegmentBytes:
			m.holdClients(m.stopForTarget)
		case q.leaving: // if all nodes stop, the others would be gone before the end of the wait, and the lease with them (10.3)
			m.abortSwitchover("the target is stopping too")
		case m.overdue(h.began, doubled(targetCatchUpTimeout, m.node.lateTargets)):
			m.node.lateTargets++
			m.abortSwitchover("the target does not catch up: " + cmp.Or(why, "it is more than 16 MB behind"))
		default:
			h.phase = switchoverCatchUp // new clients need not wait for the target
		}
	case switchoverNone, switchoverPrepare, switchoverStopping, switchoverElection:
	}
}

// inPlace reports whether the planned change is a restart of this primary in its epoch (PROTOCOL 22.3).
func (m *Machine) inPlace() bool {
	return m.switchover.why == restartReason && m.switchover.target == m.opt.Self
}

const drainExpired = "the drain ran out, so transactions that were still open are rolled back"

// holdClients has the gateways queue new clients, and calls stop when open transactions have had their time.
func (m *Machine) holdClients(stop func()) {
	if h := &m.switchover; h.phase == switchoverCatchUp {
		h.phase, h.held = switchoverHold, m.now
	} else if m.now >= h.held+minClientHold && m.gateways.Transactions == 0 || m.now >= h.held+m.drainLimit(h.drain) {
		if h.began, h.undrained = m.now, m.gateways.Transactions > 0; h.undrained {
			m.logInfo(drainExpired)
		}
		stop()
	}
}

// switchoverProgress describes the phase of a switchover in progress, or returns "".
func (m *Machine) switchoverProgress() string {
	switch h := &m.switchover; h.phase {
	case switchoverPrepare:
		return "waiting for the gateways to log in at " + string(m.st.NameOf(h.target))
	case switchoverCheckpoint:
		return "writing a checkpoint"
	case switchoverCatchUp:
		return "waiting for " + string(m.st.NameOf(h.target)) + " to catch up"
	case switchoverHold:
		return "waiting for open transactions"
	case switchoverStopping:
		return "stopping Postgres"
	default:
		return ""
	}
}

// heldSince is when clients began to wait for the switchover that ends an epoch, or zero.
func (h *switchoverState) heldSince(e cluster.Epoch) time.Duration {
	if h.phase != switchoverElection || h.epoch != e {
		return 0
	}
	return h.held
}

// recordLag restarts the wait for a target that is closer than ever. One that only keeps pace would never arrive.
func (h *switchoverState) recordLag(lag cluster.LSN, now time.Duration) {
	switch {
	case h.lag == 0:
		h.lag = lag
	case lag < h.lag:
		h.lag, h.began = lag, now
	}
}

// targetLag is how far the target is behind (PROTOCOL 10.1.b). Clients wait while it replays the rest, so a switchover
// that an operator requested, and can request again, also waits for its replay.
func (m *Machine) targetLag(has cluster.Sender) cluster.LSN {
	at := has.Flush
	if m.switchover.request != nil {
		at = has.Replay
	}
	return m.pg.Position.LSN - min(at, m.pg.Position.LSN)
}

// stopForTarget stops Postgres so that the target gets all WAL (PROTOCOL 10.1.c to e).
func (m *Machine) stopForTarget() {
	m.switchover.phase = switchoverStopping
	m.node.serving = false
	slots := []string{cluster.SlotName(m.switchover.target)}
	for _, q := range m.peers {
		switch {
		case q.inc == m.switchover.target:
		case m.switchover.upgrade: // one of them keeps the old data, and needs all WAL
			slots = append(slots, cluster.SlotName(q.inc))
		default:
			m.send(q.inc, cluster.Envelope{Detach: &cluster.Detach{Epoch: m.epoch(), Why: "switchover"}})
		}
	}
	t := m.switchoverTask(slots)
	if t.LastWAL = m.switchover.restores(); t.LastWAL {
		t.Limit += lastWALLimit
	}
	if m.switchover.upgrade {
		t.Consumers = consumerWait
	}
	t.KillIfIdle = m.switchover.preparation.announced && !m.stop.begun // a stopped container leaves data that is shut down
	m.runTask(t)
}

// switchoverTask is the shutdown of a planned change of primary. Clients wait meanwhile, so even one that advances ends.
func (m *Machine) switchoverTask(slots []string) Task {
	return Task{Kind: TaskSwitchover, Limit: maxSwitchoverShutdown + 4*time.Second, Slots: slots, Idle: shutdownIdle + m.doubt(), Longest: maxSwitchoverShutdown}
}

// onSwitchoverTaskDone handles the successful end of a task of the switchover.
func (m *Machine) onSwitchoverTaskDone(t *runningTask, r Result) {
	switch t.Kind {
	case TaskCheckpoint:
		if m.switchover.phase == switchoverCheckpoint {
			m.switchover.phase, m.switchover.began = switchoverCatchUp, m.now
		}
	case TaskSwitchover:
		m.resetRunState()
		m.recordWALEnd(r)
		if m.inPlace() {
			m.switchover.phase, m.node.stoppedInPlace = switchoverNone, true
			return
		}
		m.node.killed, m.switchover.phase = true, switchoverElection
		m.node.down = &cluster.PgDown{Epoch: t.Epoch, Why: cluster.HandedOver + m.switchover.why, Cause: cluster.CauseSwitchover, Target: m.switchover.target}
		if m.switchover.upgrade {
			m.node.down = &cluster.PgDown{Epoch: t.Epoch, Why: upgradeStopReason, Cause: cluster.CauseUpgrade, Target: m.opt.Self}
		} else if m.switchover.restores() {
			m.node.down.Why, m.node.down.Cause = restoreStopReason, cluster.CauseRestore
		}
	default:
	}
}

// abortSwitchover ends a switchover before anything was stopped.
func (m *Machine) abortSwitchover(why string) {
	m.switchover.phase = switchoverNone
	m.log(true, "switchover failed", "", why)
	m.answerSwitchover(failed(why + "; the primary keeps serving"))
}

// onSwitchoverTaskFailed handles the failure of a task of the switchover.
func (m *Machine) onSwitchoverTaskFailed(err error) {
	if m.switchover.phase == switchoverStopping {
		m.pg.Running, m.pg.ReadWrite = true, true
		m.killPostgres()
		m.failoverFromSwitchover(err.Error())
		return
	}
	m.abortSwitchover(err.Error())
}

// failoverFromSwitchover ends a switchover whose shutdown was interrupted. This node cannot remain the primary, so the
// others have to elect one.
func (m *Machine) failoverFromSwitchover(why string) {
	m.switchover.phase = switchoverElection
	m.node.down = &cluster.PgDown{Epoch: m.switchover.epoch, Why: why, Cause: cluster.CauseSwitchover, Target: m.switchover.target}
}

func (m *Machine) answerSwitchover(r cluster.Response) {
	if m.switchover.request != nil {
		m.answer(m.switchover.from, m.switchover.request.ID, r)
		m.switchover.request = nil
	}
}

// advancePrimaryChange steps down if there is a reason to, and answers the operator when the next primary serves.
func (m *Machine) advancePrimaryChange() {
	h := &m.switchover
	if d := m.node.down; d != nil {
		switch {
		case d.Epoch != m.epoch() || m.electing() || !m.isPrimary():
			m.node.down = nil
		case !d.Killed && !m.killing():
			m.stepDown()
		}
	}
	m.decideDataLoss()
	if h.phase != switchoverElection {
		return
	}
	if m.epoch() > h.epoch && !m.electing() {
		if m.isPrimary() && m.node.serving || m.otherServes() {
			h.phase = switchoverNone
			m.answerSwitchover(doneIf(m.primaryChangeAnswer()))
		}
	}
	timeout := requestTimeout
	switch {
	case h.upgrade, h.request != nil && h.request.Op == cluster.OpRestore:
		timeout = 3 * cluster.UpgradeLimit
	case h.request != nil && h.request.Op == cluster.OpSwitchover && (m.electing() || m.epoch() > h.epoch):
		timeout = switchoverAnswerTimeout // it cannot be taken back, so the operator decides how long to wait
	}
	if m.now > h.began+timeout {
		h.phase = switchoverNone
		m.answerSwitchover(unknown("the election is taking long; see pgquorum status"))
	}
}

// primaryChangeAnswer is the result of an operator's request, once the next primary serves.
func (m *Machine) primaryChangeAnswer() (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	switch h := &m.switchover; {
	case h.upgrade:
		return m.upgradeAnswer()
	case h.restores():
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
