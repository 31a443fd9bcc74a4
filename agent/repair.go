// SPDX-License-Identifier: Apache-2.0

package agent

// A node with a damaged page is repaired by replacing all its data with a clone. The danger is to replace the last good
// copy of some other page, or to stop commits meanwhile. So a repair has these steps (PROTOCOL 24.5):
//
//  1. The node reports its damage, and that it wants a repair, unless something speaks against one (whyNotRepair).
//  2. The others verify all their pages (scrub.go). One that finds no damage reports that it is clean.
//  3. A damaged primary switches over to a clean standby, and is then a damaged standby.
//  4. A clean primary gives one damaged standby at a time its turn, in its status.
//  5. That standby clones the primary (rejoin.go). If the clone fails, it runs on its old data, and tries again later.
//
// Whenever a repair would lose something, nothing is changed, and the status tells the operator what to do.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	damageReason   = "its data is damaged"
	minRepairDelay = 30 * time.Second // after an attempt; it doubles with each
	maxRepairDelay = 6 * time.Hour
	turnSilence    = 10 * time.Second // a standby that is not heard keeps its turn so long: it may have begun its repair
)

// repairState belongs to the replacement of damaged data.
type repairState struct {
	// Of a damaged node. They are reset when the damage is gone, or the node changes its role.
	primary  bool          // that role is the primary's, whose attempts are switchovers
	blocker  string        // why it does not ask for a repair, and the way out; empty: nothing speaks against one
	command  string        // that way out, if it is one command
	attempts int           // failed clones, or switchovers that were begun
	retryAt  time.Duration // it wants no repair before this time
	failure  string        // why its last clone failed

	turn cluster.Incarnation // on the primary: the standby that may clone it now; zero: none
}

func (r *repairState) backOff(now time.Duration) {
	r.retryAt = now + min(minRepairDelay<<min(r.attempts, 10), maxRepairDelay)
	r.attempts++
}

// repairStep has a damaged primary hand over, and a damaged standby cloned when it is its turn.
func (m *Machine) repairStep() {
	r := &m.repair
	m.passRepairTurn()
	isPrimary := m.st.Primary() == m.opt.Self
	if !m.scrub.damaged() || isPrimary != r.primary {
		*r = repairState{primary: isPrimary, turn: r.turn}
		m.node.repairs = false
	}
	if !m.scrub.damaged() || m.tasks.inForeground(TaskClone) {
		return
	}
	r.blocker, r.command = m.whyNotRepair()
	if isPrimary {
		m.leaveDamage()
	} else {
		m.takeRepairTurn()
	}
}

// takeRepairTurn has the node table clone this standby, for as long as a clean primary gives it the turn.
func (m *Machine) takeRepairTurn() {
	primary := m.rewindSource()
	hasTurn := m.present(primary) && primary.status.Repair.Clean && primary.status.Repair.Turn == m.opt.Self
	repairs := hasTurn && m.wantsRepair()
	if repairs && !m.node.repairs {
		m.logInfo("replacing the damaged data with a clone of " + string(primary.name) + ", which has just been verified")
	}
	m.node.repairs = repairs
}

// wantsRepair reports whether this node is damaged, and waits only for a clean node and its turn.
func (m *Machine) wantsRepair() bool {
	return m.scrub.damaged() && m.repair.blocker == "" && m.now >= m.repair.retryAt
}

// whyNotRepair returns what keeps this damaged node from handing over or being cloned, or "". If one command of the
// operator would end that, it returns that too.
func (m *Machine) whyNotRepair() (why, command string) {
	reinit := "pgquorum reinit " + string(m.opt.Name)
	primary := m.rewindSource()
	other := m.changeUnderWay(ignoredByRepair)
	primaryIsSound := m.present(primary) && primary.status.Serving && !primary.status.Damaged()
	// A repair that has begun has stopped Postgres, and must not be called off for that.
	streamsOrRepairs := m.node.repairs || (m.following() && m.pg.Streaming)
	switch {
	case !m.otherCopyMayBeClean():
		return "No node has a clean copy, so nothing is changed. " + m.lastCleanBackup(), ""
	case m.st.Paused:
		return "It will be repaired after `pgquorum resume`", "pgquorum resume"
	case other != noChange:
		return "It will be repaired later, because " + other.inProgress(), ""
	case m.isPrimary():
		return m.whyNotLeaveDamage()
	case m.scrub.seen.Recurred:
		return "It was repaired less than a week ago, so nothing is changed. Check its disk and memory, then run `" +
			reinit + "`. " + m.lastCleanBackup(), reinit
	case m.opt.Rejoin.NoClone:
		return "PGQUORUM_REJOIN does not allow a clone: allow it, or move the node's volume aside", ""
	case !primaryIsSound || !streamsOrRepairs:
		return "It will be repaired when it streams from an undamaged primary", ""
	case !m.commitsCanSpareSelf():
		command = reinit + " --may-stop-writes"
		return "Commits would wait during a repair: bring another standby back, or run `" + command + "`", command
	}
	return "", ""
}

// otherCopyMayBeClean reports whether there is another data node that is not known to be damaged.
func (m *Machine) otherCopyMayBeClean() bool {
	return slices.ContainsFunc(m.st.Members, func(mb cluster.Member) bool {
		p := m.peers.get(mb.Inc)
		knownDamaged := p != nil && p.status.Damaged()
		return mb.Inc != m.opt.Self && !mb.Witness && !knownDamaged
	})
}

// lastCleanBackup tells the operator which backup could replace the damaged data. The primary knows that best.
func (m *Machine) lastCleanBackup() string {
	const guide = " (docs/guides/troubleshooting.md#a-page-is-damaged)"
	last := m.backups.archive.Last
	if p := m.peers.get(m.st.Primary()); p != nil && p.status != nil && p.status.Archive != nil {
		last = p.status.Archive.Last
	}
	if last == nil {
		return "No clean base backup is known" + guide
	}
	return "The last base backup without known damage is from " + time.Unix(last.At, 0).UTC().Format(time.RFC3339) + guide
}

// commitsCanSpareSelf reports whether commits go on while this standby is being cloned.
func (m *Machine) commitsCanSpareSelf() bool {
	if m.st.Async() || !m.st.InSets(m.opt.Self) {
		return true
	}
	others := 0
	for _, p := range m.peers {
		streams := m.present(p) && p.status.Streaming && p.status.Epoch == m.epoch()
		if streams && !p.leaving && m.st.InSets(p.inc) {
			others++
		}
	}
	return others >= m.st.D.K
}

// whyNotLeaveDamage is whyNotRepair for the primary. Any standby that is not known to be damaged will do here, because
// it may not have been verified yet (PROTOCOL 24.5.a).
func (m *Machine) whyNotLeaveDamage() (why, command string) {
	target, lost := m.cheapestSuccessor(handoverForDamage, func(p *peer) bool { return !p.status.Damaged() })
	switch {
	case target == 0:
		return "It will be repaired when an undamaged standby can take over. " + m.lastCleanBackup(), ""
	case lost != 0:
		return lost.objection()
	case m.opt.Rejoin.NoClone && m.opt.Rejoin.NoRewind:
		command = "pgquorum switchover"
		return "PGQUORUM_REJOIN is manual, so nothing is changed. To leave the damaged copy, run `" +
			command + "`", command
	}
	return "", ""
}

// leaveDamage has a damaged primary switch over, once a standby has been verified, and would lose nothing.
func (m *Machine) leaveDamage() {
	busy := m.tasks.foreground != nil || m.changeUnderWay(noChange) != noChange
	if !m.wantsRepair() || !m.serves() || busy {
		return
	}
	target, lost := m.cheapestSuccessor(handoverForDamage, func(p *peer) bool { return p.status.Repair.Clean })
	if target != 0 && lost == 0 {
		m.repair.backOff(m.now) // in case the switchover fails
		m.handover.begin(m, handoverOrder{kind: handoverForDamage, target: target})
	}
}

// joinRepair takes an operator's request for the very step that a repair has just begun. That would otherwise be
// refused, although the operator has only followed the status. It returns whether it has taken the request.
func (m *Machine) joinRepair(from cluster.Incarnation, r cluster.Request) (joined bool) {
	asksForClone := r.Op == cluster.OpReinit && r.Target == m.opt.Name
	if t := m.tasks.foreground; asksForClone && t != nil && t.Repair {
		m.answer(from, r.ID, done(string(r.Target)+" is being cloned already, because "+damageReason))
		return true
	}
	h := &m.handover
	asksForSwitchover := r.Op == cluster.OpSwitchover && r.Target == ""
	leavesDamage := h.phase != handoverNone && h.kind == handoverForDamage
	if asksForSwitchover && leavesDamage && h.request == nil {
		h.request, h.from, h.orderedAt = &r, from, m.now // it is answered when that switchover ends
		return true
	}
	return false
}

// passRepairTurn lets one standby at a time replace its data. Only a primary that serves gives turns.
func (m *Machine) passRepairTurn() {
	r := &m.repair
	if m.node.serving && m.keepsRepairTurn(m.peers.get(r.turn)) {
		return
	}
	r.turn = 0
	isBeingCopied := func(p *peer) bool { return p.linked() && p.status != nil && p.status.Copying }
	if !m.node.serving || !m.clean() || m.anyMember(isBeingCopied) {
		return
	}
	waits := func(p *peer) bool { return m.present(p) && p.status.Repair.Wanted }
	if i := slices.IndexFunc(m.peers, waits); i >= 0 {
		r.turn = m.peers[i].inc
	}
}

// keepsRepairTurn reports whether the standby whose turn it is, which may be nil, still needs that.
func (m *Machine) keepsRepairTurn(p *peer) bool {
	if p == nil || p.status == nil {
		return false
	}
	return p.status.Repair.Wanted && m.now < p.statusAt+turnSilence
}

// onRepairFailed goes back to the old data: a standby with a damaged page is better than none.
func (m *Machine) onRepairFailed(err error) {
	n := &m.node
	m.repair.backOff(m.now)
	m.repair.failure, _ = cluster.CutQuote(err.Error()) // a message of Postgres may contain data
	if n.cloneLacksSpace {
		// That error proposes make-room, which is for a node that is down.
		m.repair.failure = "no space for a clone beside the old data"
	}
	n.repairs = false
	n.notCloned = false
	n.cloneLacksSpace = false
}

// primaryToClone returns the primary as the source of a clone, or nil. A damaged one will do only as a last resort:
// this node has no data that could be the last good copy of a page, and the primary cannot hand over (PROTOCOL 24.4).
func (m *Machine) primaryToClone() *peer {
	p := m.rewindSource()
	if p == nil || !p.status.Damaged() {
		return p
	}
	hasUsableData := m.node.disk == cluster.DiskPresent && !m.outdated()
	isAboutToHandOver := p.status.Repair.Wanted
	if hasUsableData || isAboutToHandOver {
		return nil
	}
	return p
}

// addDamageProblems reports this node's damage, and what the scrub or the primary's damage keeps it from.
func (m *Machine) addDamageProblems(l *cluster.Problems) {
	if r := m.scrub.report(); r.Running && r.Failure != "" {
		l.Add("scrub_failed", cluster.SeverityWarning, "its pages cannot be verified: "+r.Failure, "")
	}
	waitsForCloneSource := m.decision.rule == "R530" // the node table's row for that
	if waitsForCloneSource && m.rewindSource() != nil && m.cloneSource() == nil {
		l.Add("clone_source_damaged", cluster.SeverityError, "it needs a clone, but the primary's data is damaged",
			"If no other node takes over, move this volume aside and keep it, because it may have the last good copy of those pages")
	}
	if !m.scrub.damaged() {
		return
	}
	damage := m.scrub.seen.Damage
	p := cluster.Problem{
		Code: "data_damaged", Severity: cluster.SeverityError, Summary: damageReason, Detail: damage.String(),
	}
	p.Remedy, p.Command = m.damageRemedy()
	if stalled := m.repair.blocker != "" || m.repair.failure != ""; stalled {
		p = withReindex(p, damage)
	}
	*l = append(*l, p)
}

// damageRemedy says how far the repair is, or what the operator can do.
func (m *Machine) damageRemedy() (remedy, command string) {
	r := &m.repair
	switch {
	case m.tasks.inForeground(TaskClone):
		return "A clone is replacing it", ""
	case r.blocker != "":
		return r.blocker, r.command
	case r.failure != "":
		command = "pgquorum reinit " + string(m.opt.Name)
		remedy = fmt.Sprintf("Its repair has failed (%.300s), and will be repeated: `%s` does that now",
			r.failure, command)
		return remedy, command
	}
	return "It will be repaired as soon as another node has been verified", ""
}

// withReindex adds the cure for damaged indexes to a problem. The statements name relations, so they belong to its
// Detail, which is not public.
func withReindex(p cluster.Problem, damage cluster.Pages) cluster.Problem {
	var statements []string
	onlyIndexes := true
	for _, page := range damage {
		if page.Index == "" {
			onlyIndexes = false
			continue
		}
		statement := "`REINDEX INDEX " + page.Index + "`"
		if page.Database != "" {
			statement += fmt.Sprintf(" in database %q", page.Database)
		}
		if !slices.Contains(statements, statement) {
			statements = append(statements, statement)
		}
	}
	if len(statements) > 0 {
		p.Detail += "; run " + strings.Join(statements, ", ")
	}
	if onlyIndexes {
		p.Remedy = "REINDEX on the primary repairs that without loss. " + p.Remedy
		p.Command = "" // a script that runs this command would take the costly way
	}
	return p
}
