// SPDX-License-Identifier: Apache-2.0

package agent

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
	turnSilence    = 10 * time.Second // a standby that is not heard may have begun its repair
)

// repairState belongs to the replacement of damaged data (PROTOCOL 24.5).
type repairState struct {
	// Of a damaged node.
	blocker  string // why it does not ask for a repair, and the way out
	command  string // that way out, if it is one command
	attempts int
	retryAt  time.Duration
	failure  string // of its last clone
	primary  bool   // the attempts were switchovers

	turn cluster.Incarnation // of the primary
}

func (r *repairState) backOff(now time.Duration) {
	r.retryAt = now + min(minRepairDelay<<min(r.attempts, 10), maxRepairDelay)
	r.attempts++
}

// repairStep has a damaged primary hand over, and a damaged standby cloned when it is its turn.
func (m *Machine) repairStep() {
	r := &m.repair
	m.passRepairTurn()
	if primary := m.st.Primary() == m.opt.Self; !m.scrub.damaged() || primary != r.primary {
		*r, m.node.repairs = repairState{turn: r.turn, primary: primary}, false
	}
	if !m.scrub.damaged() || m.tasks.inForeground(TaskClone) {
		return
	}
	r.blocker, r.command = m.whyNotRepair()
	if r.primary {
		m.leaveDamage()
		return
	}
	p, was := m.rewindSource(), m.node.repairs
	m.node.repairs = m.wantsRepair() && m.present(p) && p.status.Repair.Clean && p.status.Repair.Turn == m.opt.Self
	if m.node.repairs && !was {
		m.logInfo("replacing the damaged data with a clone of " + string(p.name) + ", which has just been verified")
	}
}

func (m *Machine) wantsRepair() bool {
	return m.scrub.damaged() && m.repair.blocker == "" && m.now >= m.repair.retryAt
}

// whyNotRepair returns what keeps this damaged node from handing over or being cloned, or "".
func (m *Machine) whyNotRepair() (why, command string) {
	reinit, p := "pgquorum reinit "+string(m.opt.Name), m.rewindSource()
	switch {
	case !m.otherCopyMayBeClean():
		return "No node has a clean copy, so nothing is changed. " + m.lastCleanBackup(), ""
	case m.st.Paused:
		return "It will be repaired after `pgquorum resume`", "pgquorum resume"
	case m.changeInProgress() || (p != nil && p.status.Upgrading != ""):
		return "It will be repaired after the change that is in progress", ""
	case m.isPrimary():
		return m.whyNotLeaveDamage()
	case m.scrub.seen.Recurred:
		return "It was repaired less than a week ago, so nothing is changed. Check its disk and memory, then run `" + reinit + "`. " + m.lastCleanBackup(), reinit
	case m.opt.Rejoin.NoClone:
		return "PGQUORUM_REJOIN does not allow a clone: allow it, or give the node an empty volume", ""
	case !m.present(p) || !p.status.Serving || p.status.Damaged() || (!m.node.repairs && (!m.following() || !m.pg.Streaming)):
		return "It will be repaired when it streams from an undamaged primary", ""
	case !m.commitsCanSpareSelf():
		return "Commits would wait during a repair: bring another standby back, or run `" + reinit + " --may-stop-writes`", reinit + " --may-stop-writes"
	}
	return "", ""
}

// changeInProgress reports whether a remedy that can wait should.
func (m *Machine) changeInProgress() bool {
	return m.stop.begun || m.electing() || m.st.Pending != nil || m.st.Restarting() || m.upgradeProgress() != "" || m.restoreInProgress()
}

func (m *Machine) otherCopyMayBeClean() bool {
	return slices.ContainsFunc(m.st.Members, func(mb cluster.Member) bool {
		p := m.peers.get(mb.Inc)
		return mb.Inc != m.opt.Self && !mb.Witness && (p == nil || !p.status.Damaged())
	})
}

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

func (m *Machine) commitsCanSpareSelf() bool {
	others := 0
	for _, p := range m.peers {
		if m.present(p) && !p.leaving && p.status.Streaming && p.status.Epoch == m.epoch() && m.st.InSets(p.inc) {
			others++
		}
	}
	return others >= m.st.D.K || m.st.Async() || !m.st.InSets(m.opt.Self)
}

func (m *Machine) whyNotLeaveDamage() (why, command string) {
	switch target, lost := m.cheapestSuccessor(handoverForDamage, func(p *peer) bool { return !p.status.Damaged() }); {
	case target == 0:
		return "It will be repaired when an undamaged standby can take over. " + m.lastCleanBackup(), ""
	case lost != 0:
		return lost.objection()
	case m.opt.Rejoin.NoClone && m.opt.Rejoin.NoRewind:
		return "PGQUORUM_REJOIN is manual, so nothing is changed. To leave the damaged copy, run `pgquorum switchover`", "pgquorum switchover"
	}
	return "", ""
}

func (m *Machine) leaveDamage() {
	if !m.wantsRepair() || !m.serves() || m.tasks.foreground != nil || m.handover.phase != handoverNone {
		return
	}
	if target, lost := m.cheapestSuccessor(handoverForDamage, func(p *peer) bool { return p.status.Repair.Clean }); target != 0 && lost == 0 {
		m.repair.backOff(m.now)
		m.handover.begin(m, handoverOrder{kind: handoverForDamage, target: target})
	}
}

// joinRepair answers an operator who asks for the step of a repair that has just begun, and reports whether it did.
func (m *Machine) joinRepair(from cluster.Incarnation, r cluster.Request) bool {
	switch h, t := &m.handover, m.tasks.foreground; {
	case r.Op == cluster.OpReinit && r.Target == m.opt.Name && t != nil && t.Repair:
		m.answer(from, r.ID, done(string(r.Target)+" is being cloned already, because "+damageReason))
	case r.Op == cluster.OpSwitchover && r.Target == "" && h.phase != handoverNone && h.kind == handoverForDamage && h.request == nil:
		h.request, h.from, h.orderedAt = &r, from, m.now
	default:
		return false
	}
	return true
}

// passRepairTurn lets one standby at a time replace its data.
func (m *Machine) passRepairTurn() {
	r := &m.repair
	if p := m.peers.get(r.turn); m.node.serving && p != nil && p.status != nil && m.now < p.statusAt+turnSilence && p.status.Repair.Wanted {
		return
	}
	r.turn = 0
	if !m.node.serving || !m.clean() || m.anyMember(func(p *peer) bool { return p.linked() && p.status != nil && p.status.Copying }) {
		return
	}
	if i := slices.IndexFunc(m.peers, func(p *peer) bool { return m.present(p) && p.status.Repair.Wanted }); i >= 0 {
		r.turn = m.peers[i].inc
	}
}

// onRepairFailed goes back to the old data: a standby with a damaged page is better than none.
func (m *Machine) onRepairFailed(err error) {
	m.repair.backOff(m.now)
	m.repair.failure, _ = cluster.CutQuote(err.Error())
	if m.node.cloneLacksSpace { // that error proposes make-room, which is for a node that is down
		m.repair.failure = "no space for a clone beside the old data"
	}
	m.node.repairs, m.node.notCloned, m.node.cloneLacksSpace = false, false, false
}

// primaryToClone is the primary, unless it is damaged and this node may have the last good copy of a page (PROTOCOL 24.4).
func (m *Machine) primaryToClone() *peer {
	p := m.rewindSource()
	if p != nil && p.status.Damaged() && ((m.node.disk == cluster.DiskPresent && !m.outdated()) || p.status.Repair.Wanted) {
		return nil
	}
	return p
}

func (m *Machine) addDamageProblems(l *cluster.Problems) {
	if r := m.scrub.report(); r.Running && r.Failure != "" {
		l.Add("scrub_failed", cluster.SeverityWarning, "its pages cannot be verified: "+r.Failure, "")
	}
	if m.decision.rule == "R530" && m.rewindSource() != nil && m.cloneSource() == nil {
		l.Add("clone_source_damaged", cluster.SeverityError, "it needs a clone, but the primary's data is damaged",
			"If no other node takes over, keep this volume, which may have the last good copy of those pages, and give the node an empty one")
	}
	if !m.scrub.damaged() {
		return
	}
	remedy, command := "It will be repaired as soon as another node has been verified", ""
	switch {
	case m.tasks.inForeground(TaskClone):
		remedy = "A clone is replacing it"
	case m.repair.blocker != "":
		remedy, command = m.repair.blocker, m.repair.command
	case m.repair.failure != "":
		command = "pgquorum reinit " + string(m.opt.Name)
		remedy = fmt.Sprintf("Its repair has failed (%.300s), and will be repeated: `%s` does that now", m.repair.failure, command)
	}
	p := cluster.Problem{Code: "data_damaged", Severity: cluster.SeverityError, Summary: damageReason, Detail: m.scrub.seen.Damage.String(), Remedy: remedy, Command: command}
	if stalled := m.repair.blocker != "" || m.repair.failure != ""; stalled {
		p = withReindex(p, m.scrub.seen.Damage)
	}
	*l = append(*l, p)
}

// withReindex adds the cure for damaged indexes to a problem. The statements name relations, so they belong to its Detail.
func withReindex(p cluster.Problem, damage cluster.Pages) cluster.Problem {
	var statements []string
	onlyIndexes := true
	for _, page := range damage {
		statement := "`REINDEX INDEX " + page.Index + "`"
		if page.Database != "" {
			statement += fmt.Sprintf(" in database %q", page.Database)
		}
		if page.Index == "" {
			onlyIndexes = false
		} else if !slices.Contains(statements, statement) {
			statements = append(statements, statement)
		}
	}
	if len(statements) > 0 {
		p.Detail += "; run " + strings.Join(statements, ", ")
	}
	if onlyIndexes {
		p.Remedy, p.Command = "REINDEX on the primary repairs that without loss. "+p.Remedy, "" // no program is to take the costly way
	}
	return p
}
