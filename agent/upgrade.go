// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// upgradeState is this node's part in a major upgrade or a restore, outside the election (PROTOCOL 20, 25).
type upgradeState struct {
	attempt      upgradeAttempt   // on the primary
	dryRunAnswer cluster.Response // of the last dry run on this node, in case the answer was lost
	finishing    []*finishRequest // wait until the rollback copy may be deleted
	check        rollbackCheck    // on the keeper
	restoreNote  string           // progress of TaskRestore
}

// electionUpgrade is this node's part in the election in which the data is upgraded (PROTOCOL 20.5).
type electionUpgrade struct {
	upgrade     *cluster.UpgradeRequest // the raft leader's instruction
	upgraded    *cluster.Upgraded       // its result
	notUpgraded string                  // or why it failed
}

// upgradeTask carries out the raft leader's instruction. The new data begins on timeline t.
func (e *electionUpgrade) upgradeTask(s *cluster.State, t cluster.Timeline) Task {
	if s.UpgradesCopy() {
		return Task{Kind: TaskUpgrade, Limit: upgradeCopyTimeout, Keep: true, Timeline: t}
	}
	return Task{Kind: TaskUpgrade, Limit: cluster.UpgradeLimit, Peer: e.upgrade.From, Timeline: t}
}

// usesUpData reports whether pg_upgrade runs, or has run, on this node's data itself.
func (e *electionUpgrade) usesUpData(s *cluster.State) bool {
	return e.upgrade != nil && e.upgrade.From == 0 && e.notUpgraded == "" && !s.UpgradesCopy()
}

// upgradeAttempt is the part of an upgrade or a restore before the switchover, at the primary (PROTOCOL 20.4, 25.1).
type upgradeAttempt struct {
	request       *pendingRequest
	phase         upgradePhase
	dryRunNode    cluster.Incarnation   // the node that does the dry run, checks its settings, or restores
	boot          cluster.Boot          // in this boot
	next          []cluster.Incarnation // the standbys after it; the last one does the dry run
	unlinkedSince time.Duration         // since when there is no link to it
	dryRunPassed  bool                  // the dry run has succeeded
	cancelled     bool                  // it ends when the new data directory is no longer being initialised

	failed   string // why the last attempt failed, before anything had changed
	failedOp cluster.Op
}

func (u *upgradeAttempt) restores() bool {
	return u.request != nil && u.request.Op == cluster.OpRestore
}

// order is the request to dryRunNode.
func (u *upgradeAttempt) order() cluster.Request {
	if u.restores() {
		return cluster.Request{ID: u.request.ID, Op: cluster.OpRestoreBeside, RestoreTo: u.request.RestoreTo, MayLose: u.request.MayLose}
	}
	return cluster.Request{ID: u.request.ID, Op: cluster.OpDryRunUpgrade, SettingsOnly: len(u.next) > 0}
}

type upgradePhase uint8

const (
	upgradeNone       upgradePhase = iota
	upgradeInitTarget              // the new, empty data directory is initialised
	upgradeDryRun                  // a standby tries it on a copy, or a node restores the backup
)

// dryRunTimeout: a dry run reads all data once, while the cluster keeps serving.
const dryRunTimeout = 24 * time.Hour

// upgradeCopyTimeout: the only data node copies all its data before pg_upgrade runs.
const upgradeCopyTimeout = 24 * time.Hour

// consumerWait is how long consumers of logical slots may prolong the outage.
const consumerWait = 10 * time.Second

// dryRunUnlinkedLimit is how long the node that does the dry run may have no link.
const dryRunUnlinkedLimit = 30 * time.Second

// handleUpgrade dispatches `pgquorum upgrade`, `pgquorum restore` and their flags.
func (m *Machine) handleUpgrade(from cluster.Incarnation, r cluster.Request) {
	switch {
	case m.st.Level < cluster.LevelUpgrade, r.Op == cluster.OpRestore && m.st.Level < cluster.LevelRestore,
		r.Cancel && m.st.Level < cluster.LevelUpgradeAlone: // an older primary would begin one
		m.refuse(from, r, "some nodes run an older version, which does not support this command: update them first")
	case (r.Finish || r.Undo) && m.st.WayBack == nil:
		m.refuse(from, r, "no node keeps data from before "+withArticle(r.Op))
	case (r.Finish || r.Undo) && m.st.WayBack.Op() != r.Op:
		m.refuse(from, r, fmt.Sprintf("the data that is kept is from before the last %s: use pgquorum %[1]s", m.st.WayBack.Op()))
	case r.Finish:
		m.upgrade.finishing = append(m.upgrade.finishing, &finishRequest{pendingRequest: pendingRequest{Request: r, from: from, began: m.now}, system: m.st.System})
	case r.Undo:
		m.handleUpgradeUndo(from, r)
	case m.serves() && r.Cancel:
		m.cancelUpgrade(from, r)
	case m.serves() && r.Op == cluster.OpRestore:
		m.beginRestore(from, r)
	case m.serves():
		m.beginUpgrade(from, r)
	case m.forwardToPrimary(from, r):
	case r.Cancel && m.electing() && m.st.Election.Cause == cluster.CauseUpgrade:
		m.refuse(from, r, tooLateToCancel)
	default:
		m.refuse(from, r, msgNoPrimary)
	}
}

func withArticle(op cluster.Op) string {
	if op == cluster.OpRestore {
		return "a restore"
	}
	return "an upgrade"
}

// whyBusy returns what keeps the primary from beginning an attempt, or "".
func (m *Machine) whyBusy() string {
	switch {
	case m.upgrade.attempt.phase != upgradeNone:
		return withArticle(m.upgrade.attempt.request.Op) + " is in progress"
	case m.handover.ends(m.epoch()):
		return "a change of primary is in progress"
	}
	return ""
}

// beginUpgrade prepares an upgrade while the cluster keeps serving.
func (m *Machine) beginUpgrade(from cluster.Incarnation, r cluster.Request) {
	by, why := upgradePartner(m)
	if by != 0 {
		why = m.whyNotUpgrade()
	}
	if why = cmp.Or(m.whyBusy(), why); why != "" {
		m.refuse(from, r, why)
		return
	}
	m.upgrade.attempt = upgradeAttempt{request: &pendingRequest{Request: r, from: from, began: m.now}, phase: upgradeInitTarget}
	for _, mb := range m.st.Members {
		if !mb.Witness && mb.Inc != m.opt.Self && mb.Inc != by {
			m.upgrade.attempt.next = append(m.upgrade.attempt.next, mb.Inc)
		}
	}
	m.upgrade.attempt.next = append(m.upgrade.attempt.next, by)
	m.runTask(initUpgradeTask(m.st))
}

// upgradePartner returns the node that does the dry run and is the target of the handover: the best standby, or else the
// only data node itself (PROTOCOL 20.15). Otherwise it returns why there is none.
func upgradePartner(m *Machine) (cluster.Incarnation, string) {
	switch {
	case hasOtherDataVoter(m.st, m.opt.Self):
		return m.chooseTarget("")
	case m.st.Level < cluster.LevelUpgradeCopy:
		return 0, "some nodes run an older version, which cannot upgrade a cluster with one data node: update them first"
	case !m.st.UpgradesCopy():
		return 0, "the members are changing: try again"
	}
	return m.opt.Self, ""
}

// hasOtherDataVoter reports whether another member is a data node and no read replica. One that is joining counts.
func hasOtherDataVoter(s *cluster.State, self cluster.Incarnation) bool {
	return slices.ContainsFunc(s.Members, func(mb cluster.Member) bool { return mb.Inc != self && !mb.Witness && !mb.Learner })
}

func initUpgradeTask(s *cluster.State) Task {
	return Task{Kind: TaskInitUpgradeTarget, Limit: cluster.UpgradeLimit, Keep: s.UpgradesCopy()}
}

const (
	tooLateToCancel  = "the dry run is over, and the upgrade has begun: afterwards, `pgquorum upgrade --undo` rolls it back"
	upgradeCancelled = "an operator cancelled it"
)

// cancelUpgrade ends an upgrade or a restore that has not stopped Postgres yet.
func (m *Machine) cancelUpgrade(from cluster.Incarnation, r cluster.Request) {
	switch u := &m.upgrade.attempt; {
	case u.phase != upgradeNone && u.restores() != (r.Op == cluster.OpRestore), m.handover.kind == handoverForRestore && m.handover.active():
		m.refuse(from, r, m.whyBusy())
		return
	case u.phase == upgradeInitTarget:
		u.cancelled = true
		m.cancelBackground(TaskInitUpgradeTarget)
	case u.phase == upgradeDryRun:
		m.upgradeFailed(upgradeCancelled)
	case m.handover.kind == handoverForUpgrade && m.handover.active():
		m.refuse(from, r, tooLateToCancel)
		return
	default:
		m.refuse(from, r, "no "+string(r.Op)+" is in progress")
		return
	}
	m.answer(from, r.ID, done("the "+string(r.Op)+" is cancelled, and the data is unchanged"))
}

// whyNotUpgrade returns why the data cannot be upgraded now, or "".
func (m *Machine) whyNotUpgrade() string {
	if why := m.whyNotReplaceData(); why != "" {
		return why
	}
	image, data := m.pg.Image, m.pg.Data
	if data == 0 || image == 0 {
		return "the versions of the image and the data are not known yet: try again"
	}
	if image <= data {
		return fmt.Sprintf("the data is from Postgres %d, and so is the image of %s: restart the nodes one at a time with the image of the target version", data, m.opt.Name)
	}
	if m.scrub.damaged() || m.anyMember(func(p *peer) bool { return p.status.Damaged() }) { // clones of it would replace the good copies
		return "the data of a node is damaged: follow the advice of pgquorum status first"
	}
	if m.image.indexCheck.MissesRows() { // the new data would record the collations of this image, and nothing would report these indexes any more
		return "some indexes on collatable columns may not match the collations of this image: follow the advice of pgquorum status first"
	}
	for i := range m.st.Members {
		mb := &m.st.Members[i]
		p := m.peers.get(mb.Inc)
		if mb.Witness || mb.Inc == m.opt.Self {
			continue
		} else if !m.present(p) {
			return string(mb.Name) + " is not reachable"
		} else if !p.status.Streaming {
			return string(mb.Name) + " does not follow the primary yet: see pgquorum status"
		} else if p.status.Image != image {
			return fmt.Sprintf("%s runs the image of Postgres %d, and %s that of %d: start every node with the same image first", mb.Name, p.status.Image, m.opt.Name, image)
		}
	}
	return ""
}

// onUpgradeTargetReady continues once the new, empty data directory exists: with a dry run on a standby, or after that
// with the upgrade.
func (m *Machine) onUpgradeTargetReady(e Done) {
	u := &m.upgrade.attempt
	switch {
	case u.phase != upgradeInitTarget:
	case u.cancelled:
		m.upgradeFailed(upgradeCancelled)
	case e.Err != nil:
		m.upgradeFailed(e.Err.Error())
	case u.dryRunPassed:
		m.stopForUpgrade()
	default:
		m.nextDryRun()
	}
}

// nextDryRun asks the next standby. Each may have settings of its own, but one copy of the data is enough.
func (m *Machine) nextDryRun() {
	u := &m.upgrade.attempt
	u.phase, u.dryRunNode, u.next, u.unlinkedSince = upgradeDryRun, u.next[0], u.next[1:], 0
	if p := m.peers.get(u.dryRunNode); p != nil {
		u.boot = p.boot
	}
	if len(u.next) == 0 && !u.restores() {
		m.logInfo(fmt.Sprintf("%s does a dry run of the upgrade on a copy of its data; the cluster keeps serving", m.st.NameOf(u.dryRunNode)))
	}
	m.requestDryRun()
}

func (m *Machine) requestDryRun() { m.askDryRunNode(m.upgrade.attempt.order()) }

func (m *Machine) askDryRunNode(r cluster.Request) {
	if to := m.upgrade.attempt.dryRunNode; to != m.opt.Self {
		m.send(to, cluster.Envelope{Request: &r})
	} else {
		m.handleDryRun(to, r)
	}
}

// answerDryRun answers the primary, which may be this node.
func (m *Machine) answerDryRun(to cluster.Incarnation, id uint64, a cluster.Response) {
	a.ID = id
	if to == m.opt.Self {
		m.onResponse(to, a)
	} else {
		m.answer(to, id, a)
	}
}

// handleDryRun tries the upgrade on a copy of this node's data, or restores a backup beside it.
func (m *Machine) handleDryRun(from cluster.Incarnation, r cluster.Request) {
	kind := TaskDryRunUpgrade
	if r.Op == cluster.OpRestoreBeside {
		kind = TaskRestore
	}
	same := func(t *runningTask) bool { return t.Kind == kind && t.Request.ID == r.ID }
	if r.Cancel {
		m.cancelBackground(kind)
		return
	}
	switch { // the link was down briefly, and the answer may have been lost
	case slices.ContainsFunc(m.tasks.background, same):
		return
	case r.ID != 0 && m.upgrade.dryRunAnswer.ID == r.ID:
		m.answerDryRun(from, r.ID, m.upgrade.dryRunAnswer)
		return
	}
	if m.tasks.inBackground(kind) || (kind == TaskRestore && !m.mayReplaceAlternate(from)) || !m.pg.Running {
		m.cancelBackground(kind) // nobody waits for it any more
		m.answerDryRun(from, r.ID, refused(string(m.opt.Name)+" is busy: try again"))
		return
	}
	m.node.restored = false
	m.runTask(Task{Kind: kind, Limit: dryRunTimeout, Peer: from, Request: r, Timeline: m.st.FreeTimeline(max(m.node.highestTL, m.node.diskTL))})
}

// onDryRunDone answers the primary.
func (m *Machine) onDryRunDone(t *runningTask, e Done) {
	a := done(e.Result.Note)
	if e.Err != nil {
		a = failed(e.Err.Error())
	}
	a.ID = t.Request.ID
	m.upgrade.dryRunAnswer = a
	if m.tasks.foreground == nil {
		m.tasks.note = ""
	}
	if !t.canceled { // nobody waits for it
		m.answerDryRun(t.Peer, a.ID, a)
	}
}

// stopForUpgrade has the primary stop, and step down. The upgrade takes place in the election.
func (m *Machine) stopForUpgrade() {
	t, why := upgradePartner(m)
	if t == 0 {
		m.upgradeFailed(why)
		return
	}
	o := m.upgrade.attempt.request
	m.upgrade.attempt = upgradeAttempt{}
	m.handover.begin(m, handoverOrder{kind: handoverForUpgrade, target: t, request: &o.Request, from: o.from})
}

// upgradeStep ends an upgrade whose dry run cannot end.
func (m *Machine) upgradeStep() {
	u := &m.upgrade.attempt
	if u.phase == upgradeNone {
		return
	}
	p, back := m.peers.get(u.dryRunNode), u.unlinkedSince != 0
	away := m.heldFor(&u.unlinkedSince, u.dryRunNode != m.opt.Self && (p == nil || !p.linked()))
	if u.phase == upgradeDryRun && back && u.unlinkedSince == 0 {
		m.requestDryRun()
	}
	switch {
	case !m.serves():
		m.upgradeFailed("the primary has changed")
	case u.phase == upgradeDryRun && (away > dryRunUnlinkedLimit || (p != nil && p.linked() && p.boot != u.boot)):
		work := "doing the dry run"
		if u.restores() {
			work = "restoring the data"
		}
		m.upgradeFailed(string(m.st.NameOf(u.dryRunNode)) + ", which was " + work + ", is gone")
	case m.now > u.request.began+cluster.UpgradeLimit+dryRunTimeout:
		m.upgradeFailed("it takes too long")
	}
}

// upgradeFailed ends an upgrade or a restore before anything has changed.
func (m *Machine) upgradeFailed(why string) {
	o := m.upgrade.attempt.request
	if u := m.upgrade.attempt; u.phase == upgradeDryRun && m.st.Level >= cluster.LevelUpgradeAlone {
		m.askDryRunNode(cluster.Request{ID: o.ID, Op: u.order().Op, Cancel: true})
	}
	m.upgrade.attempt = (upgradeAttempt{})
	if why != upgradeCancelled && (o.Op != cluster.OpRestore || o.MayLose) {
		m.upgrade.attempt.failed, m.upgrade.attempt.failedOp = why, o.Op
	}
	m.log(true, string(o.Op)+" failed", "", why)
	if o.Op != cluster.OpRestore {
		m.runTask(Task{Kind: TaskDropAlternate, Limit: time.Hour}) // the new, empty data directory
	}
	m.refuse(o.from, o.Request, why)
}

// upgradeProgress describes the progress of an upgrade that was requested here.
func (m *Machine) upgradeProgress() string {
	switch {
	case m.upgrade.attempt.restores():
	case m.upgrade.attempt.phase == upgradeInitTarget: // before and after the dry run
		return "a new data directory is being initialised"
	case m.upgrade.attempt.phase == upgradeDryRun && len(m.upgrade.attempt.next) > 0:
		return string(m.st.NameOf(m.upgrade.attempt.dryRunNode)) + " checks its settings"
	case m.upgrade.attempt.phase == upgradeDryRun:
		text := string(m.st.NameOf(m.upgrade.attempt.dryRunNode)) + " does a dry run on a copy of its data"
		if p := m.peers.get(m.upgrade.attempt.dryRunNode); m.present(p) && p.status.Upgrading != "" {
			text += "; " + p.status.Upgrading
		} else if note := m.tasks.dryRunNote(); note != "" {
			text += "; " + note
		}
		return text
	case m.handover.kind == handoverForUpgrade && m.handover.active():
		return "the database is stopping for it"
	}
	return ""
}

// addUpgradeCopyStatus adds the progress of this node's part in an upgrade.
func (m *Machine) addUpgradeCopyStatus(s *cluster.Status) {
	switch note := m.tasks.note; {
	case note == "":
	case m.tasks.inForeground(TaskUpgrade): // in an election, the status does not print TaskNote
		s.Advice = append(s.Advice, note)
	default:
		s.Upgrading = m.tasks.dryRunNote() // the primary shows it
	}
}

// dryRunNote returns the progress of a dry run on this node, or "".
func (s *taskState) dryRunNote() string {
	if s.foreground != nil || !s.inBackground(TaskDryRunUpgrade) { // the note may be another task's
		return ""
	}
	return s.note
}

// sendUpgradeOrder sends the raft leader's instruction to upgrade.
func (m *Machine) sendUpgradeOrder(o cluster.LeaderOutcome) {
	switch {
	case !m.due("upgrade", proposeInterval):
	case o.To == m.opt.Self:
		m.onUpgradeOrder(*o.Upgrade)
	default:
		m.send(o.To, cluster.Envelope{Upgrade: o.Upgrade})
	}
}

// onUpgradeOrder handles the raft leader's instruction to upgrade the data, or to receive them from another node
// (PROTOCOL 20.5).
func (m *Machine) onUpgradeOrder(o cluster.UpgradeRequest) {
	if m.electing() && o.Election == m.st.Election.Index && m.fencedEpoch() >= m.st.Election.Epoch && m.node.upgrade == nil {
		m.node.upgrade = &o
	}
}

// onUpgradeDone records the upgraded data as the alternate data directory. The old data has not changed.
func (m *Machine) onUpgradeDone(beside cluster.Upgraded) {
	n := &m.node
	end := n.end
	m.resetRunState()
	n.end, n.upgraded, n.alternate = end, &beside, beside
	delete(m.lastDone, "report of position")
}

// installAlternate swaps the alternate data directory in.
func (m *Machine) installAlternate() {
	if m.pg.Running {
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	m.runTask(Task{Kind: TaskInstall, Limit: time.Hour, System: m.st.System, Keep: m.keepsRollbackData()})
}

// upgradedData is what this node has upgraded, received or restored for the open election, or nil. The old primary finds its own
// again after a restart.
func (m *Machine) upgradedData() *cluster.Upgraded {
	if m.st.Election.Cause == cluster.CauseRestore && m.node.restored {
		return new(m.node.alternate)
	}
	if e := m.st.Election; m.node.upgraded == nil && e.Cause == cluster.CauseUpgrade && e.Target == m.opt.Self && m.hasOnlyUpgradedData() {
		return new(m.node.alternate)
	}
	return m.node.upgraded
}

// hasOnlyUpgradedData reports whether pg_upgrade has used up this node's old data, and no clone has replaced it. The
// election may have ended since, or be unknown after a restart.
func (m *Machine) hasOnlyUpgradedData() bool {
	justUsedUp := m.node.upgraded != nil && m.node.usesUpData(m.st)
	s, usedUp := m.node.alternate.System, justUsedUp || m.node.disk == cluster.DiskInterrupted
	return usedUp && m.node.alternate.RestoredTo == "" && s != 0 && s != m.st.System && !slices.Contains(m.st.Replaced, s)
}

// firstSinceUpgrade reports whether no earlier epoch has served the upgraded data.
func (m *Machine) firstSinceUpgrade() bool {
	epochs := m.st.Epochs
	i := lastRoot(epochs)
	return i >= 0 && !epochs[i].Lossy && !slices.ContainsFunc(epochs[i:len(epochs)-1], func(e cluster.EpochRecord) bool { return e.Served != 0 })
}

const (
	maxAnalyzeAttempts = 5 // in one epoch: a table may never succeed
	analyzeRetryDelay  = time.Minute
)

// analyzeAfterUpgrade has a primary collect the statistics that are missing since an upgrade. Without them, queries would
// be slow. The data records whether an earlier primary has finished that.
func (m *Machine) analyzeAfterUpgrade() {
	if len(m.st.Replaced) == 0 || !m.serves() || m.node.analyzed || m.tasks.inBackground(TaskAnalyze) {
		return
	}
	if r := m.retryOf(TaskAnalyze, 0); r.failures == 0 || (r.failures < maxAnalyzeAttempts && m.now >= r.failedAt+analyzeRetryDelay) {
		m.runTask(Task{Kind: TaskAnalyze, Limit: 24 * time.Hour, Upgraded: m.firstSinceUpgrade()})
	}
}

// upgradeAnswer tells the operator the outcome of the upgrade. It depends on the data and not on the last epoch: more
// than one may have begun.
func (m *Machine) upgradeAnswer() (ok bool, msg string) {
	name := string(m.st.NameOf(m.st.Primary()))
	if m.st.System == m.handover.system {
		return false, "the data is unchanged, and " + name + " serves: " + cmp.Or(m.node.upgradeError, "the upgrade was interrupted or rolled back: see the logs")
	}
	if b := m.st.WayBack; b != nil {
		return true, fmt.Sprintf("the data is upgraded to Postgres %d. %s keeps the old data: `pgquorum upgrade --undo` rolls back to it, `pgquorum upgrade --finish` deletes it",
			b.Major, m.st.NameOf(b.Keeper))
	}
	return true, "the data is upgraded"
}

// onUpgradeTaskFailed records why the data was not upgraded. The next report tells the raft leader.
func (m *Machine) onUpgradeTaskFailed(e Done) {
	n := &m.node
	n.notUpgraded = e.Err.Error()
	n.upgradeError = e.Err.Error()
	if e.Result.Untouched {
		return
	}
	n.requireInspection()
	m.pg.Running = true // it may not have been stopped yet
	m.killPostgres()
}

// onAlternateInstalled forgets all that was known of the data that the alternate data directory has replaced.
func (m *Machine) onAlternateInstalled(r Result) {
	n := &m.node
	n.floor = cluster.Position{}
	n.incompatibility = incompatibility{}
	n.copy = copyStreams
	m.scrub.cloned(false)
	m.recordDataDir(r)
}

// onAnalyzed records whether this epoch's primary has collected the missing statistics.
func (m *Machine) onAnalyzed(t *runningTask, e Done) {
	m.node.analyzed = e.Err == nil && t.Epoch == m.epoch()
}
