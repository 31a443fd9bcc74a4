// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handoverState is a planned change of primary (PROTOCOL 10.1).
type handoverState struct {
	phase   handoverPhase
	target  cluster.Incarnation
	why     string        // for the history
	began   time.Duration // and again when the checkpoint is done
	held    time.Duration // when gateways were told
	epoch   cluster.Epoch
	upgrade bool             // it hands over to itself, to upgrade the data in the election (20.5)
	system  cluster.SystemID // of the data that an upgrade, or its undoing, is to replace
	request *cluster.Request // to be answered
	from    cluster.Incarnation

	orderedAt time.Duration // of an operator's switchover
}

type handoverPhase uint8

const (
	handoverNone       handoverPhase = iota
	handoverCheckpoint               // a checkpoint, so that the stop is short
	handoverClose                    // waiting until the target has almost all WAL
	handoverHold                     // gateways let new clients wait; those that it let through a moment ago log in
	handoverStopping                 // Postgres stops here
	handoverElection                 // the leader was asked for an election
)

const (
	closeWait  = 5 * time.Second  // how long a target may take to catch up (10.1.b)
	holdWait   = Beat             // how long before the stop gateways are told (10.1.c)
	holdMost   = time.Second      // the same, while sessions that they keep are in a transaction
	answerWait = 15 * time.Second // how long an operator waits for an answer
)

// active reports whether this node is still to hand over, or does so now.
func (h *handoverState) active() bool {
	return h.phase != handoverNone && h.phase != handoverElection
}

// switchoverOrdered begins a switchover at the primary. Any other node passes the order on to the primary, or to the leader if
// there is no primary that could hand over.
func (m *Machine) switchoverOrdered(from cluster.Incarnation, r cluster.Request) {
	refuse := func(why string) { m.refuse(from, r, why) }
	p := m.peer(m.st.Primary())
	there := !m.electing() && p != nil && p.linked()
	serves := there && m.present(p) && p.status.Serving
	switch {
	case m.isPrimary() && (m.node.serving || !m.st.Paused):
		m.switchover(from, r)
	case serves && from != m.opt.Self:
		refuse("there is a primary, " + string(p.name) + ", which the node that was asked does not hear: give the order there")
	case from == m.opt.Self && (serves || there && !m.st.Paused):
		m.pass(p.inc, r)
	case m.electing():
		refuse("an election is open")
	case (there || m.isPrimary()) && m.now < m.epochAt+cluster.ServeDeadline:
		refuse(string(m.st.NameOf(m.st.Primary())) + " was elected a moment ago and is about to serve")
	case !m.st.Paused:
		refuse("there is no primary in reach of " + string(m.opt.Name) + ", and automatic failover is on")
	case m.leading() && m.handover.phase != handoverNone && m.handover.epoch == m.epoch():
		refuse("a switchover is under way")
	case m.leading():
		m.electByOrder(from, r)
	case from == m.opt.Self && m.raftLeader != 0:
		m.pass(m.raftLeader, r)
	default:
		refuse("no majority of the nodes is in reach of " + string(m.opt.Name))
	}
}

// switchover begins a handover at the primary.
func (m *Machine) switchover(from cluster.Incarnation, r cluster.Request) {
	target, why := m.target(r.Target)
	switch {
	case m.handover.phase != handoverNone && m.handover.epoch == m.epoch():
		why = "a switchover is under way" + cluster.Undone
	case !m.node.serving:
		why = "the primary is not serving yet" + cluster.Undone
	case target != 0:
		m.beginHandover(target, "an operator ordered it")
		m.handover.request, m.handover.from, m.handover.orderedAt = &r, from, m.now
		if m.slots.possible {
			m.houseAt = m.now - houseEvery // list the slots now: one may be new
			m.keepHouse()
		}
		return
	}
	m.answer(from, cluster.Response{ID: r.ID, Msg: why})
}

// electByOrder has the leader elect another primary. That is for a paused cluster whose primary does not serve: only an operator may
// begin such an election (PROTOCOL 5.1.d).
func (m *Machine) electByOrder(from cluster.Incarnation, r cluster.Request) {
	var target cluster.Incarnation
	if r.Target != "" {
		mb := m.st.MemberNamed(r.Target)
		why := ""
		switch {
		case mb == nil:
			why = "not a member of this cluster"
		case !m.st.InSets(mb.Inc):
			why = "not in the durability set"
		case mb.Inc != m.opt.Self && (m.peer(mb.Inc) == nil || !m.peer(mb.Inc).linked()):
			why = "not in reach"
		default:
			target = mb.Inc
		}
		if why != "" {
			m.answer(from, cluster.Response{ID: r.ID, Msg: string(r.Target) + " cannot take over: " + why + cluster.Undone})
			return
		}
	}
	m.handover = handoverState{phase: handoverElection, target: target, began: m.now, epoch: m.epoch(), request: &r, from: from}
	m.lead.down = &cluster.PgDown{Epoch: m.epoch(), Why: "an operator ordered an election", Cause: cluster.CauseOperator, Target: target}
}

// target chooses the next primary. If name is not empty, it can only be that node.
func (m *Machine) target(name cluster.NodeName) (cluster.Incarnation, string) {
	var best *peer
	var bestHas cluster.Sender
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || name != "" && mb.Name != name {
			continue
		}
		why, has := m.whyNotTarget(p, mb)
		if why != "" {
			if name != "" {
				return 0, string(name) + " cannot take over: " + why + cluster.Undone
			}
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(best.status.Drawbacks(), p.status.Drawbacks()), m.further(has, bestHas)) > 0 {
			best, bestHas = p, has
		}
	}
	switch {
	case best != nil:
		return best.inc, ""
	case name == m.opt.Name:
		return 0, string(name) + " is the primary already" + cluster.Undone
	case name != "":
		return 0, string(name) + " is not a member of this cluster" + cluster.Undone
	}
	return 0, "no standby can take over" + cluster.Undone
}

// further compares two standbys. If both have almost all WAL, it goes by their replay; otherwise by what they have.
func (m *Machine) further(a, b cluster.Sender) int {
	flush := cmp.Compare(a.Flush, b.Flush)
	if min(a.Flush, b.Flush)+cluster.SegmentBytes <= m.pg.Position.LSN {
		return flush
	}
	return cmp.Or(cmp.Compare(a.Replay, b.Replay), flush)
}

// whyNotTarget says why a peer cannot take over. If it can, the answer is empty, and comes with how far it is.
func (m *Machine) whyNotTarget(p *peer, mb *cluster.Member) (string, cluster.Sender) {
	var none cluster.Sender
	switch {
	case !m.st.InSets(p.inc):
		return "not in the durability set", none
	case m.st.Dismissed(mb.Name):
		return "about to be removed", none
	case !m.present(p):
		return "not in reach", none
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
	if has, streams := m.streamedTo(mb); streams {
		return "", has
	}
	return "not streaming", none
}

// streamedTo says how far a member is, if it streams from this primary.
func (m *Machine) streamedTo(mb *cluster.Member) (has cluster.Sender, streams bool) {
	name := cluster.SyncName(mb.Name, mb.Inc, m.epoch())
	for _, s := range m.pg.Senders {
		if s.App == name && s.State == "streaming" {
			return s, true
		}
	}
	return has, false
}

const forUpgrade = "stopped for an upgrade"

// beginHandover begins a planned change of primary. For an upgrade, the target is the standby that has to be close.
func (m *Machine) beginHandover(target cluster.Incarnation, why string) {
	m.handover = handoverState{phase: handoverCheckpoint, target: target, why: why, began: m.now, epoch: m.epoch(), upgrade: why == forUpgrade}
	if m.handover.upgrade {
		m.handover.system, m.node.lastUpgrade = m.st.System, ""
		m.tell("stopping for the upgrade")
	} else {
		m.tell("handing over to " + string(m.st.NameOf(target)) + ": " + why)
	}
	m.endSide(TaskCompare) // it may be rebuilding an index, which takes long to end by itself
	m.run(Task{Kind: TaskCheckpoint, Limit: time.Minute})
}

// handoverStep takes the next step of a hand-over. An election that was opened meanwhile ends it.
func (m *Machine) handoverStep() {
	h := &m.handover
	if !m.isPrimary() || h.epoch != m.epoch() || m.promise > m.epoch() {
		h.phase = handoverNone
		m.answerHandover(false, "an election began before the switchover; see pgquorum status")
		return
	}
	if m.task != nil {
		if h.phase == handoverCheckpoint && !m.taskIs(TaskCheckpoint) && m.now > h.began+closeWait {
			m.handoverFailedSoft("the primary is busy: " + string(m.task.Kind))
		}
		return
	}
	switch h.phase {
	case handoverCheckpoint: // the checkpoint has not begun, because another task was under way
		m.run(Task{Kind: TaskCheckpoint, Limit: time.Minute})
	case handoverClose, handoverHold:
		mb := m.st.Member(h.target)
		q := m.peer(h.target)
		if mb == nil || q == nil {
			m.handoverFailedSoft("the target is gone")
			return
		}
		why, has := m.whyNotTarget(q, mb)
		switch {
		case why == "" && !m.slotsAllow(q):
		case why == "" && m.closeBehind(has):
			if h.phase == handoverClose {
				h.phase, h.held = handoverHold, m.now
			} else if m.now >= h.held+holdWait && m.open == 0 || m.now >= h.held+holdMost {
				m.stopForTarget()
			}
		case q.leaving: // if all nodes stop, the others would be gone before the end of the wait, and the lease with them (10.3)
			m.handoverFailedSoft("the target is stopping too")
		case m.now > h.began+closeWait:
			m.handoverFailedSoft("the target does not catch up: " + cmp.Or(why, "it is more than 16 MB behind"))
		default:
			h.phase = handoverClose // new clients need not wait for the target
		}
	case handoverNone, handoverStopping, handoverElection:
	}
}

// closeBehind reports whether the target is near enough for the stop (PROTOCOL 10.1.b). Clients wait while it replays the rest. So a switchover
// that was ordered, and can be ordered again, also waits for its replay.
func (m *Machine) closeBehind(has cluster.Sender) bool {
	at := has.Flush
	if m.handover.request != nil {
		at = has.Replay
	}
	return at+cluster.SegmentBytes > m.pg.Position.LSN
}

// stopForTarget stops Postgres so that the target gets all WAL (PROTOCOL 10.1.c to e).
func (m *Machine) stopForTarget() {
	m.handover.phase = handoverStopping
	m.node.serving = false
	slots := []string{cluster.SlotName(m.handover.target)}
	for _, q := range m.peers {
		switch {
		case q.inc == m.handover.target:
		case m.handover.upgrade: // one of them keeps the old data, and needs all of them
			slots = append(slots, cluster.SlotName(q.inc))
		default:
			m.send(q.inc, cluster.Envelope{Detach: &cluster.Detach{Epoch: m.epoch(), Why: "switchover"}})
		}
	}
	m.run(Task{Kind: TaskHandover, Limit: 6 * time.Second, Slots: slots})
}

// handoverDone takes the end of a step that was a task.
func (m *Machine) handoverDone(t *running, r Result) {
	switch t.Kind {
	case TaskCheckpoint:
		if m.handover.phase == handoverCheckpoint {
			m.handover.phase, m.handover.began = handoverClose, m.now
		}
	case TaskHandover:
		m.stoppedRunning()
		m.node.killed = true
		m.takePosition(r)
		m.handover.phase = handoverElection
		m.node.down = &cluster.PgDown{Epoch: t.Epoch, Why: cluster.HandedOver + m.handover.why, Cause: cluster.CauseSwitchover, Target: m.handover.target}
		if m.handover.upgrade {
			m.node.down = &cluster.PgDown{Epoch: t.Epoch, Why: forUpgrade, Cause: cluster.CauseUpgrade, Target: m.opt.Self}
		}
	default:
	}
}

// handoverFailedSoft ends a hand-over before anything was stopped.
func (m *Machine) handoverFailedSoft(why string) {
	m.handover.phase = handoverNone
	m.log(true, "switchover failed", "", why)
	m.answerHandover(false, why+"; the primary goes on")
}

// handoverFailed takes the failure of a task of the hand-over.
func (m *Machine) handoverFailed(err error) {
	if m.handover.phase == handoverStopping {
		m.pg.Running, m.pg.ReadWrite = true, true
		m.kill()
		m.handoverCutOff(err.Error())
		return
	}
	m.handoverFailedSoft(err.Error())
}

// handoverCutOff ends a hand-over whose stop was cut off. This node cannot go on as the primary, so the others have to elect one.
func (m *Machine) handoverCutOff(why string) {
	m.handover.phase = handoverElection
	m.node.down = &cluster.PgDown{Epoch: m.handover.epoch, Why: why, Cause: cluster.CauseSwitchover, Target: m.handover.target}
}

func (m *Machine) answerHandover(ok bool, msg string) {
	if m.handover.request != nil {
		m.answer(m.handover.from, cluster.Response{ID: m.handover.request.ID, OK: ok, Msg: msg})
		m.handover.request = nil
	}
}

// followUp gives the epoch up if there is a reason to, and answers the operator when the next primary serves.
func (m *Machine) followUp() {
	h := &m.handover
	if d := m.node.down; d != nil {
		switch {
		case d.Epoch != m.epoch() || m.electing() || !m.isPrimary():
			m.node.down = nil
		case !d.Killed && !m.killing():
			m.giveUp()
		}
	}
	m.weighLoss()
	if h.phase != handoverElection {
		return
	}
	if m.epoch() > h.epoch && !m.electing() {
		if m.isPrimary() && m.node.serving || m.otherServes() {
			h.phase = handoverNone
			ok, msg := h.target == 0 || m.st.Primary() == h.target, string(m.st.NameOf(m.st.Primary()))+" is the primary now"
			if h.upgrade {
				ok, msg = m.upgradeAnswer()
			} else if h.request != nil && h.request.Undo {
				ok, msg = m.undoAnswer()
			} else if !ok {
				msg = string(m.st.NameOf(h.target)) + " did not take over, and " + msg + ": see pgquorum explain"
			}
			m.answerHandover(ok, msg)
		}
	}
	most := answerWait
	if h.upgrade {
		most = 3 * cluster.UpgradeLimit
	}
	if m.now > h.began+most {
		h.phase = handoverNone
		m.answerHandover(false, "the election takes long; see the status")
	}
}
