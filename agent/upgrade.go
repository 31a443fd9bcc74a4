// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// upgradeState is the part of an upgrade before the hand-over, at the primary (PROTOCOL 20.4).
type upgradeState struct {
	order *order
	phase upgradePhase
	by    cluster.Incarnation // who rehearses
	boot  cluster.Boot        // in this boot
	away  time.Duration       // since when there is no link to it
	tried bool                // the rehearsal went well

	failed string // why the last one did, before anything had changed
}

// rehearseLimit: a rehearsal reads all data once, while clients go on.
const rehearseLimit = 24 * time.Hour

// rehearserAway is how long the node that rehearses may have no link.
const rehearserAway = 30 * time.Second

type upgradePhase uint8

const (
	upgradeNone       upgradePhase = iota
	upgradeMaking                  // the new, empty data directory is made
	upgradeRehearsing              // a standby tries it on a copy
)

// upgradeOrdered carries out `pgquorum upgrade` and its ways to end.
func (m *Machine) upgradeOrdered(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st.Level < cluster.LevelUpgrade:
		m.refuse(from, r, "some nodes run an older version, which does not know this order: update them first")
	case r.Finish:
		m.finishOrdered(from, r)
	case r.Undo:
		m.undoOrdered(from, r)
	case m.serves():
		m.upgrade(from, r)
	case m.passedOn(from, r):
	default:
		m.refuse(from, r, noneServing)
	}
}

// upgrade begins while everybody serves.
func (m *Machine) upgrade(from cluster.Incarnation, r cluster.Request) {
	by, why := m.target("")
	switch {
	case m.upgrades.phase != upgradeNone:
		why = "an upgrade is under way" + cluster.Undone
	case m.handover.phase != handoverNone && m.handover.epoch == m.epoch():
		why = "a change of the primary is under way" + cluster.Undone
	case by != 0:
		why = m.whyNotUpgrade()
	}
	if why != "" {
		m.answer(from, cluster.Response{ID: r.ID, Msg: why})
		return
	}
	m.upgrades = upgradeState{order: &order{Request: r, from: from, began: m.now}, phase: upgradeMaking, by: by, boot: m.peer(by).boot}
	m.run(Task{Kind: TaskMakeNew, Limit: cluster.UpgradeLimit})
}

// newMade: there is a new, empty data directory. A standby rehearses the upgrade.
func (m *Machine) newMade(e Done) {
	u := &m.upgrades
	switch {
	case u.phase != upgradeMaking:
	case e.Err != nil:
		m.upgradeFailed(e.Err.Error())
	case u.tried:
		m.handUpgrade()
	default:
		u.phase = upgradeRehearsing
		m.tell(fmt.Sprintf("%s rehearses the upgrade on a copy of its data; everything goes on meanwhile", m.st.NameOf(u.by)))
		m.send(u.by, cluster.Envelope{Request: &cluster.Request{ID: u.order.ID, Op: cluster.OpRehearse}})
	}
}

// tellUpgrade gives the leader's order.
func (m *Machine) tellUpgrade(o cluster.LeaderOutcome) {
	switch {
	case !m.due("upgrade", proposeEvery):
	case o.To == m.opt.Self:
		m.upgradeTold(*o.Upgrade)
	default:
		m.send(o.To, cluster.Envelope{Upgrade: o.Upgrade})
	}
}

// upgradeTold takes the leader's order to upgrade the data, or to take them over (PROTOCOL 20.5).
func (m *Machine) upgradeTold(o cluster.UpgradeOrder) {
	if m.electing() && o.Election == m.st.Election.Index && m.fenced() >= m.st.Election.Epoch && m.node.upgrade == nil {
		m.node.upgrade = &o
	}
}

// install puts the data in place that lie beside ours.
func (m *Machine) install() {
	if m.pg.Running {
		m.run(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	m.run(Task{Kind: TaskInstall, Limit: time.Hour, System: m.st.System, Keep: m.keeps()})
}

// upgradeDone: there are upgraded data beside the old ones. Those have not moved.
func (m *Machine) upgradeDone(beside cluster.Upgraded) {
	n := &m.node
	end := n.end
	m.stoppedRunning()
	n.end, n.upgraded, n.beside = end, &beside, beside
	delete(m.proposed, "report of position")
}

// keeps reports whether this node's data are the way back, and have to stay.
func (m *Machine) keeps() bool {
	return m.st.Keeps(m.opt.Self) && m.node.system == m.st.WayBack.System
}

// hasWayBack reports whether this node has all data from before the last upgrade.
func (m *Machine) hasWayBack() bool {
	n, b := &m.node, m.st.WayBack
	return b != nil && (n.beside.System == b.System && n.beside.End == b.End || n.system == b.System && n.end.known() && n.end.pos == b.End)
}

// dropOther deletes the data beside those in use, once they are neither the way back nor what an election may still choose.
func (m *Machine) dropOther() {
	b := m.node.beside
	if b.System != 0 && b.System != m.st.System && !m.hasWayBack() && m.st.Phase == cluster.PhasePromoted && m.registered() &&
		!m.sideIs(TaskDropOther) && m.due("drop", houseEvery) {
		m.run(Task{Kind: TaskDropOther, Limit: time.Hour})
	}
}

// analyze has the primary make statistics after an upgrade. Without them, queries would be slow.
func (m *Machine) analyze() {
	if e := m.st.Epoch(); e.Root && !e.Lossy && m.serves() && m.node.analyzed != e.Epoch {
		m.node.analyzed = e.Epoch
		m.run(Task{Kind: TaskAnalyze, Limit: 24 * time.Hour})
	}
}

// whyNotUpgrade says why the data cannot be upgraded now; empty: they can.
func (m *Machine) whyNotUpgrade() string {
	if b := m.st.WayBack; b != nil {
		return string(m.st.NameOf(b.Keeper)) + " still keeps the data from before the last upgrade: run `pgquorum upgrade --finish` first" + cluster.Undone
	}
	image, data := m.pg.Image, m.pg.Data
	if data == 0 || image == 0 {
		return "the versions of the image and the data are not known yet: ask again" + cluster.Undone
	}
	if image <= data {
		return fmt.Sprintf("the data are of Postgres %d, and so is the image of %s: start every node with the image of the version that you want, one after the other%s", data, m.opt.Name, cluster.Undone)
	}
	if m.image.texts.MissesRows() { // the new data would record the collations of this image, and nothing would tell of these indexes any more
		return "some indexes on texts may not be in order with this image: do what pgquorum status says first" + cluster.Undone
	}
	for i := range m.st.Members {
		mb := &m.st.Members[i]
		if p := m.peer(mb.Inc); mb.Witness || mb.Inc == m.opt.Self {
			continue
		} else if !m.present(p) {
			return string(mb.Name) + " is not in reach" + cluster.Undone
		} else if !p.status.Streaming {
			return string(mb.Name) + " does not follow the primary yet: see pgquorum status" + cluster.Undone
		} else if p.status.Image != image {
			return fmt.Sprintf("%s runs the image of Postgres %d, and %s that of %d: start every node with the same image first%s", mb.Name, p.status.Image, m.opt.Name, image, cluster.Undone)
		}
	}
	return ""
}

// rehearseAsked tries the upgrade on a copy of this node's data.
func (m *Machine) rehearseAsked(from cluster.Incarnation, r cluster.Request) {
	same := func(t *running) bool { return t.Kind == TaskRehearse && t.Request.ID == r.ID }
	switch { // the link was away for a moment, and with it perhaps the answer
	case slices.ContainsFunc(m.side, same):
		return
	case r.ID != 0 && m.rehearsal.ID == r.ID:
		m.answer(from, m.rehearsal)
		return
	}
	if m.sideIs(TaskRehearse) || !m.pg.Running {
		m.endSide(TaskRehearse) // nobody waits for it any more
		m.refuse(from, r, "this node is busy"+cluster.Undone)
		return
	}
	m.run(Task{Kind: TaskRehearse, Limit: rehearseLimit, Peer: from, Request: r})
}

// rehearsed answers the primary.
func (m *Machine) rehearsed(t *running, e Done) {
	a := cluster.Response{ID: t.Request.ID, OK: e.Err == nil, Msg: e.Result.Note}
	if e.Err != nil {
		a.Msg = e.Err.Error()
	}
	m.rehearsal = a
	m.answer(t.Peer, a)
}

// answered takes the answer of another node. That to the rehearsal is for this node, and others are for an operator. If it went well, it is
// asked once more whether the data can be upgraded: hours may have passed.
func (m *Machine) answered(from cluster.Incarnation, a cluster.Response) {
	m.passed = slices.DeleteFunc(m.passed, func(o passed) bool { return o.id == a.ID && o.to == from })
	u := m.upgrades
	if u.phase != upgradeRehearsing || u.by != from || u.order.ID != a.ID {
		m.do(Answer{Response: a})
		return
	}
	why := m.whyNotUpgrade()
	switch {
	case !a.OK:
		m.upgradeFailed("the rehearsal on " + string(m.st.NameOf(from)) + " failed: " + a.Msg)
	case why != "":
		m.upgradeFailed(why)
	default:
		m.tell("the rehearsal went well: " + a.Msg)
		m.upgrades.phase, m.upgrades.tried = upgradeMaking, true
		m.run(Task{Kind: TaskMakeNew, Limit: cluster.UpgradeLimit})
	}
}

// handUpgrade has the primary stop, and give its epoch up. The upgrade takes place in the election.
func (m *Machine) handUpgrade() {
	t, why := m.target("")
	if t == 0 {
		m.upgradeFailed(why)
		return
	}
	o := m.upgrades.order
	m.upgrades = upgradeState{}
	m.beginHandover(t, forUpgrade)
	m.handover.request, m.handover.from = &o.Request, o.from
}

// upgrading says how far an upgrade is that was ordered here.
func (m *Machine) upgrading() string {
	switch {
	case m.upgrades.phase == upgradeMaking: // before and after the rehearsal
		return "a new data directory is made"
	case m.upgrades.phase == upgradeRehearsing:
		return string(m.st.NameOf(m.upgrades.by)) + " tries it on a copy of its data"
	case m.handover.upgrade && m.handover.active():
		return "the database stops for it now"
	}
	return ""
}

// upgradeFailed ends an upgrade before anything has changed.
func (m *Machine) upgradeFailed(why string) {
	o := m.upgrades.order
	m.upgrades = upgradeState{failed: why}
	m.log(true, "upgrade failed", "", why)
	m.run(Task{Kind: TaskDropOther, Limit: time.Hour}) // the new, empty data directory
	m.refuse(o.from, o.Request, why)
}

// upgradeStep ends an upgrade whose rehearsal cannot end.
func (m *Machine) upgradeStep() {
	u := &m.upgrades
	if u.phase == upgradeNone {
		return
	}
	p, back := m.peer(u.by), u.away != 0
	away := m.lasts(&u.away, p == nil || !p.linked())
	if u.phase == upgradeRehearsing && back && u.away == 0 {
		m.send(u.by, cluster.Envelope{Request: &cluster.Request{ID: u.order.ID, Op: cluster.OpRehearse}})
	}
	switch {
	case !m.serves():
		m.upgradeFailed("the primary has changed")
	case u.phase == upgradeRehearsing && (away > rehearserAway || p != nil && p.linked() && p.boot != u.boot):
		m.upgradeFailed(string(m.st.NameOf(u.by)) + ", which rehearsed, has gone")
	case m.now > u.order.began+cluster.UpgradeLimit+rehearseLimit:
		m.upgradeFailed("it takes too long")
	}
}

// upgradeAnswer says to an operator what has become of his upgrade. The data tell, and not the last epoch: more than one may have begun.
func (m *Machine) upgradeAnswer() (ok bool, msg string) {
	name := string(m.st.NameOf(m.st.Primary()))
	if m.st.System == m.handover.system {
		return false, "the data are as they were, and " + name + " serves: " + cmp.Or(m.node.lastUpgrade, "the upgrade was cut off or undone, as the logs say")
	}
	if b := m.st.WayBack; b != nil {
		return true, fmt.Sprintf("the data are of Postgres %d now. %s keeps those from before: `pgquorum upgrade --undo` goes back to them, `pgquorum upgrade --finish` lets them go",
			b.Major, m.st.NameOf(b.Keeper))
	}
	return true, "the data are upgraded"
}

// undoAnswer says whether the data from before the upgrade are in force again. Their keeper may also win with the new ones.
func (m *Machine) undoAnswer() (ok bool, msg string) {
	msg = string(m.st.NameOf(m.st.Primary())) + " is the primary now"
	if m.st.System == m.handover.system {
		return false, "the upgrade is not undone, and " + msg + ": see pgquorum explain"
	}
	return true, msg
}

// finishOrdered proposes to let the old data go, and answers when that is in the replicated state.
func (m *Machine) finishOrdered(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st.WayBack == nil:
		m.refuse(from, r, "no node keeps data from before an upgrade")
	case m.finishing != nil:
		m.refuse(from, r, "that is under way")
	default:
		m.finishing = &order{Request: r, from: from, began: m.now, system: m.st.System}
	}
}

func (m *Machine) finishStep() {
	o := m.finishing
	switch {
	case o == nil:
	case m.st.System != o.system:
		m.finishing = nil
		m.answer(o.from, cluster.Response{ID: o.ID, Msg: "the upgrade was undone meanwhile: see pgquorum status"})
	case m.st.WayBack == nil:
		m.finishing = nil
		m.answer(o.from, cluster.Response{ID: o.ID, OK: true, Msg: "the data from before the upgrade go as soon as their node has copied the new ones"})
	case m.now > o.began+answerWait:
		m.finishing = nil
		m.answer(o.from, cluster.Response{ID: o.ID, Msg: "no majority of the nodes has confirmed it; it may still come to be: see pgquorum status"})
	default:
		m.propose("finish", cluster.Command{FinishUpgrade: &cluster.FinishUpgrade{System: m.st.WayBack.Next}})
	}
}

// undoOrdered has raft's leader go back to the data from before the upgrade.
func (m *Machine) undoOrdered(from cluster.Incarnation, r cluster.Request) {
	b := m.st.WayBack
	switch {
	case b == nil:
		m.refuse(from, r, "no node keeps data from before an upgrade")
	case !m.leading() && from == m.opt.Self && m.raftLeader != 0:
		m.pass(m.raftLeader, r)
	case !m.leading():
		m.refuse(from, r, cmp.Or(m.View().Lacking(), "no majority of the nodes is in reach of "+string(m.opt.Name)))
	case !r.MayLose:
		m.answer(from, cluster.Response{ID: r.ID, OK: true, Msg: m.costOfUndo() + ". Nothing was done yet. To do it: pgquorum upgrade --undo --may-lose-commits"})
	case b.Keeper != m.opt.Self && !m.present(m.peer(b.Keeper)):
		m.refuse(from, r, string(m.st.NameOf(b.Keeper))+", which has the old data, is not in reach")
	default:
		m.handover = handoverState{phase: handoverElection, target: b.Keeper, began: m.now, epoch: m.epoch(), system: m.st.System, request: &r, from: from}
		m.lead.undo = m.electing() // perhaps nobody else can win
		m.lead.down = &cluster.PgDown{Epoch: m.epoch(), Why: "an operator undoes the upgrade", Cause: cluster.CauseUndo, Target: b.Keeper}
	}
}

// costOfUndo says what is lost if the upgrade is undone.
func (m *Machine) costOfUndo() string {
	b := m.st.WayBack
	text := "everything is lost that was written since the upgrade"
	if b.At != 0 {
		text += " at " + time.UnixMilli(b.At).UTC().Format("2006-01-02 15:04:05 UTC")
	}
	end := m.node.primaryEnd
	if s := m.Status(); s.Position.Compare(end) > 0 {
		end = s.Position
	}
	if i := lastRoot(m.st.Epochs); i >= 0 && end.LSN > m.st.Epochs[i].Elected.LSN {
		text += fmt.Sprintf(", up to %s of changes", cluster.RoughSize(uint64(end.LSN-m.st.Epochs[i].Elected.LSN)))
	}
	return text + fmt.Sprintf(". %s goes on with the data that it has kept, and until the others have copied them, nobody else has them", m.st.NameOf(b.Keeper))
}

// lastRoot finds the epoch with which the present data began; -1: it is too long ago.
func lastRoot(epochs []cluster.EpochRecord) int {
	for i, e := range slices.Backward(epochs) {
		if e.Root {
			return i
		}
	}
	return -1
}
