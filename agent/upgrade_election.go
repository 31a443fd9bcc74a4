// SPDX-License-Identifier: Apache-2.0

package agent

// The data is upgraded within an election, because every node has then promised to help the old epoch no more, so none
// writes or acknowledges anything. The raft leader directs the steps (cluster/upgrade.go, PROTOCOL 20.5 to 20.7), and
// this file carries them out:
//
//  1. The old primary runs pg_upgrade, which uses up its old data. The only data node of a cluster upgrades a copy
//     instead.
//  2. One standby receives the result. Each of them now has it as its alternate data directory, beside the old one.
//  3. They report it, and the election begins an epoch with it. If anything has failed, it ends with the old data.
//  4. A node that has the cluster's data as its alternate directory installs it, and the others clone.
//  5. The new primary collects the statistics that pg_upgrade leaves behind.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// upgradeCopyTimeout is long, because the only data node copies all its data before pg_upgrade runs.
const upgradeCopyTimeout = 24 * time.Hour

// electionUpgrade is this node's part in the open election, if the data is upgraded in that.
type electionUpgrade struct {
	upgrade     *cluster.UpgradeRequest // the raft leader's instruction; nil: none has come
	upgraded    *cluster.Upgraded       // its result; nil: there is none yet, or it has failed
	notUpgraded string                  // why it has failed
}

// upgradeTask carries out the raft leader's instruction. The new data begins on timeline t.
func (e *electionUpgrade) upgradeTask(s *cluster.State, t cluster.Timeline) Task {
	if s.UpgradesCopy() {
		return Task{Kind: TaskUpgrade, Limit: upgradeCopyTimeout, Keep: true, Timeline: t}
	}
	return Task{Kind: TaskUpgrade, Limit: cluster.UpgradeLimit, Peer: e.upgrade.From, Timeline: t}
}

// usesUpData reports whether pg_upgrade runs, or has run, on this node's data itself, which then must not start again.
func (e *electionUpgrade) usesUpData(s *cluster.State) bool {
	runsPgUpgrade := e.upgrade != nil && e.upgrade.From == 0 // otherwise it receives the result
	return runsPgUpgrade && e.notUpgraded == "" && !s.UpgradesCopy()
}

// sendUpgradeOrder sends the raft leader's instruction to upgrade, and repeats it for as long as it is called.
func (m *Machine) sendUpgradeOrder(o cluster.LeaderOutcome) {
	if !m.tryRepeat("upgrade", proposeInterval) {
		return
	}
	if o.To == m.opt.Self {
		m.onUpgradeOrder(*o.Upgrade)
		return
	}
	m.send(o.To, cluster.Envelope{Upgrade: o.Upgrade})
}

// onUpgradeOrder records the raft leader's instruction to upgrade the data, or to receive it from another node. Only
// the first one of an election counts. The node table then starts the task.
func (m *Machine) onUpgradeOrder(o cluster.UpgradeRequest) {
	isForOpenElection := m.electing() && o.Election == m.st.Election.Index
	isFenced := m.fencedEpoch() >= m.st.Election.Epoch
	if isForOpenElection && isFenced && m.node.upgrade == nil {
		m.node.upgrade = &o
	}
}

// onUpgradeDone records the upgraded data as the alternate data directory. The task has stopped Postgres. The node goes
// on reporting the end of its old WAL, by which the raft leader knows that the new data has all commits.
func (m *Machine) onUpgradeDone(beside cluster.Upgraded) {
	n := &m.node
	end := n.end
	m.resetRunState()
	n.end = end
	n.upgraded = &beside
	n.alternate = beside
	delete(m.lastDone, "report of position") // so that the next report goes out at once
}

// onUpgradeTaskFailed records why the data was not upgraded. The next report tells the raft leader.
func (m *Machine) onUpgradeTaskFailed(e Done) {
	n := &m.node
	n.notUpgraded = e.Err.Error()
	n.upgradeError = e.Err.Error()
	// The task has failed before it changed anything, so the node goes on as it was.
	if e.Result.Untouched {
		return
	}
	n.requireInspection()
	m.pg.Running = true // it may not have been stopped yet
	m.killPostgres()
}

// upgradedData is what this node has upgraded, received or restored for the open election, or nil.
func (m *Machine) upgradedData() *cluster.Upgraded {
	n, e := &m.node, m.st.Election
	if e.Cause == cluster.CauseRestore && n.restored {
		return new(n.alternate)
	}
	// If PID 1 of the old primary has started again since pg_upgrade ran, only its disk tells of the result.
	isOldPrimary := e.Cause == cluster.CauseUpgrade && e.Target == m.opt.Self
	if n.upgraded == nil && isOldPrimary && m.hasOnlyUpgradedData() {
		return new(n.alternate)
	}
	return n.upgraded
}

// hasOnlyUpgradedData reports whether pg_upgrade has used up this node's old data, no epoch has begun with the result,
// and no clone has replaced it. The election may have ended since, or be unknown after a restart.
func (m *Machine) hasOnlyUpgradedData() bool {
	n := &m.node
	justUsedUp := n.upgraded != nil && n.usesUpData(m.st)
	usedUp := justUsedUp || n.disk == cluster.DiskInterrupted // that is how an inspection finds it
	system := n.alternate.System
	// RestoredTo is set if the alternate directory comes from a restore. Replaced, below, lists the system identifiers
	// of data that the cluster has had before.
	hasUpgradedData := system != 0 && n.alternate.RestoredTo == ""
	wasNeverElected := system != m.st.System && !slices.Contains(m.st.Replaced, system)
	return usedUp && hasUpgradedData && wasNeverElected
}

// installAlternate takes the next step in swapping the alternate data directory in: it stops Postgres, or starts the
// task.
func (m *Machine) installAlternate() {
	if m.pg.Running {
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	m.runTask(Task{Kind: TaskInstall, Limit: time.Hour, System: m.st.System, Keep: m.keepsRollbackData()})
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

const (
	maxAnalyzeAttempts = 5 // in one epoch: a table may never succeed
	analyzeRetryDelay  = time.Minute
)

// analyzeAfterUpgrade has a primary collect the statistics that are missing since an upgrade. Without them, queries
// would be slow. Each later primary starts the task too, which finds in the data whether an earlier one has finished.
func (m *Machine) analyzeAfterUpgrade() {
	dataWasReplaced := len(m.st.Replaced) > 0
	if !dataWasReplaced || !m.serves() {
		return
	}
	if m.node.analyzed || m.tasks.inBackground(TaskAnalyze) {
		return
	}
	retry := m.retryOf(TaskAnalyze, 0)
	retryIsDue := retry.failures < maxAnalyzeAttempts && m.now >= retry.failedAt+analyzeRetryDelay
	if retry.failures == 0 || retryIsDue {
		m.runTask(Task{Kind: TaskAnalyze, Limit: 24 * time.Hour, Upgraded: m.firstSinceUpgrade()})
	}
}

// onAnalyzed records whether this epoch's primary has collected the missing statistics.
func (m *Machine) onAnalyzed(t *runningTask, e Done) {
	m.node.analyzed = e.Err == nil && t.Epoch == m.epoch()
}
