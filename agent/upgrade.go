// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum upgrade` moves the cluster's data to the major version of its image (PROTOCOL 20). pg_upgrade needs
// Postgres to be down, and cannot be taken back on the data that it has run on. So all that can fail is tried first,
// while clients keep working. The serving primary leads these steps, as an upgradeAttempt:
//
//  1. It initialises an empty data directory of the new version.
//  2. Each standby checks its settings with that version, and the last one upgrades a copy of its data as a dry run
//     (upgrade_dryrun.go). A primary without standbys does that itself.
//  3. It checks the preconditions again, because hours may have passed.
//  4. It stops and steps down. Up to here, a failure or a cancellation leaves the data unchanged.
//
// The upgrade itself takes place in the election that follows (upgrade_election.go). One node keeps the old data for a
// rollback (upgrade_rollback.go). A restore of the running cluster uses the same machinery (restore.go).

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// consumerWait is how long consumers of logical slots may prolong the outage.
const consumerWait = 10 * time.Second

const (
	tooLateToCancel = "the dry run is over, and the upgrade has begun: " +
		"afterwards, `pgquorum upgrade --undo` rolls it back"
	upgradeCancelled = "an operator cancelled it"
)

// upgradeState is this node's part in a major upgrade or a restore, outside the election.
type upgradeState struct {
	attempt      upgradeAttempt   // on the primary
	dryRunAnswer cluster.Response // of the last dry run on this node, in case the answer was lost
	finishing    []*finishRequest // wait until the rollback copy may be deleted
	check        rollbackCheck    // on the node that keeps the rollback copy
	restoreNote  string           // progress of TaskRestore
}

// upgradeAttempt is the part of an upgrade or a restore before the primary stops. It exists only in that node's memory.
type upgradeAttempt struct {
	phase   upgradePhase
	request *pendingRequest // the operator's; nil in upgradeNone

	dryRunNode    cluster.Incarnation   // the node that does the dry run, checks its settings, or restores
	boot          cluster.Boot          // of its PID 1 when it was asked; a later one knows nothing of that
	unlinkedSince time.Duration         // since when there is no link to it; zero: there is one
	next          []cluster.Incarnation // the nodes to ask after it; the last one does the dry run
	dryRunPassed  bool                  // the dry run has succeeded, so upgradeInitTarget is the second one
	cancelled     bool                  // it ends when the new data directory is no longer being initialised

	// In upgradeNone, for the status.
	failed   string     // why the last attempt failed; empty: it did not
	failedOp cluster.Op // whether that was an upgrade or a restore
}

func (u *upgradeAttempt) restores() bool {
	return u.request != nil && u.request.Op == cluster.OpRestore
}

type upgradePhase uint8

const (
	upgradeNone       upgradePhase = iota
	upgradeInitTarget              // the new, empty data directory is initialised
	upgradeDryRun                  // the primary waits for the answer of dryRunNode
	upgradeIndexCheck              // the dry run has succeeded, and the primary waits for the check of its own indexes
)

// handleUpgrade dispatches `pgquorum upgrade`, `pgquorum restore` and their flags.
func (m *Machine) handleUpgrade(from cluster.Incarnation, r cluster.Request) {
	rollback := m.st.WayBack
	needsRollbackCopy := r.Finish || r.Undo
	switch {
	case needsRollbackCopy && rollback == nil:
		m.refuse(from, r, "no node keeps data from before "+withArticle(r.Op))
	case needsRollbackCopy && rollback.Op() != r.Op:
		m.refuse(from, r, fmt.Sprintf("the data that is kept is from before the last %s: use pgquorum %[1]s",
			rollback.Op()))
	case r.Finish:
		m.queueFinish(from, r)
	case r.Undo:
		m.handleUpgradeUndo(from, r)
	case !m.serves():
		m.forwardUpgrade(from, r)
	case r.Cancel:
		m.cancelUpgrade(from, r)
	case r.Op == cluster.OpRestore:
		m.beginRestore(from, r)
	default:
		m.beginUpgrade(from, r)
	}
}

// forwardUpgrade passes a request on to the primary, or refuses it.
func (m *Machine) forwardUpgrade(from cluster.Incarnation, r cluster.Request) {
	if forwarded := m.forwardToPrimary(from, r); forwarded {
		return
	}
	isUpgrading := m.electing() && m.st.Election.Cause == cluster.CauseUpgrade
	if r.Cancel && isUpgrading {
		m.refuse(from, r, tooLateToCancel)
		return
	}
	m.refuse(from, r, msgNoPrimary)
}

func withArticle(op cluster.Op) string {
	if op == cluster.OpRestore {
		return "a restore"
	}
	return "an upgrade"
}

// beginUpgrade takes the first step, on the serving primary.
func (m *Machine) beginUpgrade(from cluster.Incarnation, r cluster.Request) {
	partner, why := upgradePartner(m)
	if partner != 0 {
		why = m.whyNotUpgrade()
	}
	why = cmp.Or(m.changeUnderWay(ignoredByNewUpgrade).inProgress(), why)
	if why != "" {
		m.refuse(from, r, why)
		return
	}
	var others []cluster.Incarnation
	for _, mb := range m.st.Members {
		if !mb.Witness && mb.Inc != m.opt.Self && mb.Inc != partner {
			others = append(others, mb.Inc)
		}
	}
	m.upgrade.attempt = upgradeAttempt{
		phase:   upgradeInitTarget,
		request: &pendingRequest{Request: r, from: from, began: m.now},
		next:    append(others, partner),
	}
	m.runTask(initUpgradeTask(m.st))
}

// upgradePartner returns the node that does the dry run and is the target of the handover: the best standby, or else
// the only data node itself (PROTOCOL 20.15). Otherwise it returns why there is none.
func upgradePartner(m *Machine) (cluster.Incarnation, string) {
	switch {
	case hasOtherDataVoter(m.st, m.opt.Self):
		return m.chooseTarget("")
	case m.st.Level < cluster.LevelUpgradeCopy:
		return 0, m.st.RequireLevel(cluster.LevelUpgradeCopy).Error()
	case !m.st.UpgradesCopy():
		return 0, "the members are changing: try again"
	}
	return m.opt.Self, ""
}

// hasOtherDataVoter reports whether another member is a data node and no read replica. One that is joining counts.
func hasOtherDataVoter(s *cluster.State, self cluster.Incarnation) bool {
	return slices.ContainsFunc(s.Members, func(mb cluster.Member) bool {
		return mb.Inc != self && !mb.Witness && !mb.Learner
	})
}

func initUpgradeTask(s *cluster.State) Task {
	return Task{Kind: TaskInitUpgradeTarget, Limit: cluster.UpgradeLimit, Keep: s.UpgradesCopy()}
}

// cancelUpgrade ends an upgrade or a restore that has not stopped Postgres yet.
func (m *Machine) cancelUpgrade(from cluster.Incarnation, r cluster.Request) {
	attempt, h := &m.upgrade.attempt, &m.handover
	isOtherKind := attempt.phase != upgradeNone && attempt.restores() != (r.Op == cluster.OpRestore)
	stopsForRestore := h.kind == handoverForRestore && h.active()
	stopsForUpgrade := h.kind == handoverForUpgrade && h.active()
	cancelled := done("the " + string(r.Op) + " is cancelled, and the data is unchanged")
	switch {
	case isOtherKind:
		m.refuse(from, r, withArticle(attempt.request.Op)+" is in progress")
	case stopsForRestore:
		m.refuse(from, r, changeOfPrimary.inProgress())
	case attempt.phase == upgradeInitTarget: // the directory can be deleted only when the task has ended
		attempt.cancelled = true
		m.cancelBackground(TaskInitUpgradeTarget)
		m.answer(from, r.ID, cancelled)
	case attempt.phase == upgradeDryRun || attempt.phase == upgradeIndexCheck:
		m.upgradeFailed(upgradeCancelled)
		m.answer(from, r.ID, cancelled)
	case stopsForUpgrade:
		m.refuse(from, r, tooLateToCancel)
	default:
		m.refuse(from, r, "no "+string(r.Op)+" is in progress")
	}
}

// whyNotUpgrade returns why the data cannot be upgraded now, or "".
func (m *Machine) whyNotUpgrade() string {
	if why := m.whyNotReplaceData(); why != "" {
		return why
	}
	image, data := m.pg.Image, m.pg.Data // their major versions
	switch {
	case data == 0 || image == 0:
		return "the versions of the image and the data are not known yet: try again"
	case image <= data:
		return fmt.Sprintf("the data is from Postgres %d, and so is the image of %s: "+
			"restart the nodes one at a time with the image of the target version", data, m.opt.Name)
	case m.scrub.damaged() || m.anyMemberIsDamaged():
		// Clones of the upgraded data would replace the good copies.
		return "the data of a node is damaged: follow the advice of pgquorum status first"
	case m.image.indexCheck == cluster.IndexCheckFailed:
		// The new data would record the collations of this image, and nothing would report these indexes any more. A check
		// that is still pending, as right after a change of image, runs beside the dry run and is awaited after it.
		return "some indexes on collatable columns do not match the collations of this image: " +
			"follow the advice of pgquorum status first"
	case !m.image.checkedAsPrimary && m.image.failure != "":
		return "this primary could not check its indexes: " + m.image.failure
	case m.image.stale.obstacle != "":
		return "the upgrade would drop the indexes that are out of use until they are rebuilt: follow the advice of pgquorum status first"
	}
	for _, mb := range m.st.Members {
		p := m.peers.get(mb.Inc)
		switch {
		case mb.Witness || mb.Inc == m.opt.Self:
		case !m.present(p):
			return string(mb.Name) + " is not reachable"
		case !p.status.Streaming:
			return string(mb.Name) + " does not follow the primary yet: see pgquorum status"
		case p.status.Image != image:
			return fmt.Sprintf("%s runs the image of Postgres %d, and %s that of %d: "+
				"start every node with the same image first", mb.Name, p.status.Image, m.opt.Name, image)
		}
	}
	return ""
}

// onUpgradeTargetReady handles the end of a TaskInitUpgradeTarget. The first one is followed by the dry run, and the
// second by the upgrade.
func (m *Machine) onUpgradeTargetReady(e Done) {
	attempt := &m.upgrade.attempt
	switch {
	case attempt.phase != upgradeInitTarget: // the attempt has failed meanwhile
	case attempt.cancelled:
		m.upgradeFailed(upgradeCancelled)
	case e.Err != nil:
		m.upgradeFailed(e.Err.Error())
	case attempt.dryRunPassed:
		m.stopForUpgrade()
	default:
		m.nextDryRun()
	}
}

// whyNotStopForAttempt returns what keeps the primary from stopping once its upgrade or restore is prepared, or "".
func (m *Machine) whyNotStopForAttempt() string {
	if !m.serves() {
		return "the primary is changing"
	}
	return m.changeUnderWay(ignoredByAttempt).inProgress()
}

// stopForUpgrade has the primary stop, and step down. From here on, the handover has the operator's request.
func (m *Machine) stopForUpgrade() {
	partner, whyNoPartner := upgradePartner(m)
	if why := cmp.Or(m.whyNotStopForAttempt(), whyNoPartner); why != "" {
		m.upgradeFailed(why)
		return
	}
	r := m.upgrade.attempt.request
	m.upgrade.attempt = upgradeAttempt{}
	m.handover.begin(m, handoverOrder{kind: handoverForUpgrade, target: partner, request: &r.Request, from: r.from})
}

// upgradeStep ends an attempt that cannot succeed any more. It is called after every event.
func (m *Machine) upgradeStep() {
	attempt := &m.upgrade.attempt
	if attempt.phase == upgradeNone {
		return
	}
	nodeIsGone := m.watchDryRunNode()
	switch {
	case !m.serves():
		m.upgradeFailed("the primary has changed")
	case nodeIsGone:
		work := "doing the dry run"
		if attempt.restores() {
			work = "restoring the data"
		}
		m.upgradeFailed(string(m.st.NameOf(attempt.dryRunNode)) + ", which was " + work + ", is gone")
	case m.now > attempt.request.began+cluster.UpgradeLimit+dryRunTimeout:
		m.upgradeFailed("it takes too long")
	case attempt.phase == upgradeIndexCheck && !m.upgradeAwaitsIndexes():
		obstacle := m.whyNotUpgrade()
		if obstacle != "" {
			m.upgradeFailed(obstacle)
			return
		}
		attempt.phase = upgradeInitTarget
		m.runTask(initUpgradeTask(m.st))
	}
}

// upgradeAwaitsIndexes reports whether this primary has yet to check or to rebuild indexes. pg_upgrade would leave out
// one that is withdrawn, and only an image check finds those of an earlier run (PROTOCOL 8.6.b).
func (m *Machine) upgradeAwaitsIndexes() bool {
	awaitsFirstCheck := !m.image.checkedAsPrimary && m.image.failure == ""
	return awaitsFirstCheck || m.image.indexCheck == cluster.IndexCheckPending || m.image.stale.rebuilding()
}

// upgradeFailed ends an upgrade or a restore before anything has changed, and answers the operator.
func (m *Machine) upgradeFailed(why string) {
	attempt := &m.upgrade.attempt
	r := attempt.request
	if attempt.phase == upgradeDryRun {
		m.askDryRunNode(cluster.Request{ID: r.ID, Op: attempt.order().Op, Cancel: true})
	}
	*attempt = upgradeAttempt{}
	// Without --may-lose-commits, a restore only reports what it would lose.
	wasOnlyPlan := r.Op == cluster.OpRestore && !r.MayLose
	if why != upgradeCancelled && !wasOnlyPlan { // the operator may have stopped waiting, so the status shows it too
		attempt.failed, attempt.failedOp = why, r.Op
	}
	m.log(true, string(r.Op)+" failed", "", why)
	if r.Op != cluster.OpRestore {
		m.runTask(Task{Kind: TaskDropAlternate, Limit: time.Hour}) // the new, empty data directory
	}
	m.refuse(r.from, r.Request, why)
}

// upgradeProgress describes the progress of an upgrade that this node leads, or returns "".
func (m *Machine) upgradeProgress() string {
	attempt := &m.upgrade.attempt
	switch {
	case attempt.restores(): // see restoreProgress
		return ""
	case attempt.phase == upgradeInitTarget: // before and after the dry run
		return "a directory for the new version is being prepared, beside the data"
	case attempt.phase == upgradeDryRun:
		return m.dryRunProgress()
	case attempt.phase == upgradeIndexCheck && m.image.stale.rebuilding():
		return "the dry run has succeeded, and the primary first rebuilds the indexes that were not replicated to it"
	case attempt.phase == upgradeIndexCheck:
		return "the dry run has succeeded, and the primary checks its indexes against the collations of the new image"
	case m.handover.kind == handoverForUpgrade && m.handover.active():
		return "the database is stopping for it"
	}
	return ""
}

// addUpgradeCopyStatus adds the progress of this node's part in an upgrade.
func (m *Machine) addUpgradeCopyStatus(s *cluster.Status) {
	switch {
	case m.tasks.note == "":
	case m.tasks.inForeground(TaskUpgrade): // in an election, the status does not print TaskNote
		s.Advice = append(s.Advice, m.tasks.note)
	default:
		s.Upgrading = m.tasks.dryRunNote() // the primary shows it
	}
}

// upgradeAnswer tells the operator the outcome, once the next primary serves. It goes by the system identifier of the
// data, and not by the last epoch: more than one may have begun.
func (m *Machine) upgradeAnswer() (ok bool, msg string) {
	if m.st.System == m.handover.system {
		why := cmp.Or(m.node.upgradeError, "the upgrade was interrupted or rolled back: see the logs")
		return false, "the data is unchanged, and " + string(m.st.NameOf(m.st.Primary())) + " serves: " + why
	}
	rollback := m.st.WayBack
	if rollback == nil {
		return true, "the data is upgraded"
	}
	return true, fmt.Sprintf("the data is upgraded to Postgres %d. %s keeps the old data: `pgquorum upgrade --undo` "+
		"rolls back to it, `pgquorum upgrade --finish` deletes it", rollback.Major, m.st.NameOf(rollback.Keeper))
}
